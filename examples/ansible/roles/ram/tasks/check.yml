# Checks the hosts before anything is changed. The play must take all of them together, with any_errors_fatal.

- name: Require that every host is reachable
  ansible.builtin.ping:

# Debian's installer maps the name of a machine to 127.0.1.1. main.yml checks a spec from Git or with computed names.
- name: Check the host names in the spec
  when: ram_spec | length > 0 and groups[ram_group] | length > 1
  block:
    - name: Look up the names
      ansible.builtin.command:
        argv: [getent, ahosts, "{{ item }}"]
      loop: "{{ ram_spec_text | regex_findall(ram_host_line) | difference(['localhost']) }}"
      vars:
        # Ansible evaluates the loop before the block's condition.
        ram_spec_text: "{{ lookup('ansible.builtin.file', ram_spec) if ram_spec else '' }}"
        ram_host_line: '(?m)^[^#/\n]*\bhost\s*=\s*"([\w.-]*[a-zA-Z][\w.-]*)"'
      register: ram_lookups
      check_mode: false
      changed_when: false
      failed_when: false # ramd waits for a name that does not resolve yet

    - name: Require that no name has only a loopback address
      ansible.builtin.assert:
        that: item.stdout_lines | reject('match', ram_loopback) | list | length > 0
        quiet: true
        fail_msg: >-
          The name {{ item.item }} resolves to {{ item.stdout.split()[0] }} on this host, so the nodes could not connect
          to each other. Give the name its network address in /etc/hosts.
      loop: "{{ ram_lookups.results | selectattr('rc', 'eq', 0) | list }}"
      loop_control:
        label: "{{ item.item }}"
      vars:
        ram_loopback: '127\.|::1\s'
