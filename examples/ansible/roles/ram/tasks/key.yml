# Saves the key ram_key.file on the control node. It comes from a host that has it, and is generated only if none has.

- name: Look for the key on the hosts
  ansible.builtin.stat:
    path: "{{ ram_key.dir }}/{{ ram_key.file }}"
    get_checksum: false
  register: ram_key_file

- name: Obtain the key
  run_once: true
  vars:
    ram_holders: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('ram_key_file.stat.exists') }}"
    ram_holder: "{{ ram_holders | map(attribute='inventory_hostname') | first | default(ansible_play_hosts[0]) }}"
    ram_unsearched: "{{ groups[ram_group] | difference(ansible_play_hosts) }}"
  block:
    - name: Require that no other host can have the key
      ansible.builtin.assert:
        that: ram_holders | length > 0 or ram_unsearched | length == 0
        quiet: true
        fail_msg: >-
          {{ ram_secrets_dir }} lacks {{ ram_key.file }}, and these hosts may have it:
          {{ ram_unsearched | join(', ') }}. Copy the key to that directory, or run the playbook without --limit.

    - name: Generate the key
      ansible.builtin.command:
        cmd: "{{ ram_key.command }} {{ ram_key.dir }}/{{ ram_key.file }}"
        creates: "{{ ram_key.dir }}/{{ ram_key.file }}"
      delegate_to: "{{ ram_holder }}"

    - name: Read the key
      ansible.builtin.slurp:
        src: "{{ ram_key.dir }}/{{ ram_key.file }}"
      delegate_to: "{{ ram_holder }}"
      register: ram_key_content
      no_log: true

    - name: Create the directory of the secrets
      ansible.builtin.file:
        path: "{{ ram_secrets_dir }}"
        state: directory
        mode: "0700"
      delegate_to: localhost
      become: false

    - name: Save the key on the control node
      ansible.builtin.copy:
        content: "{{ ram_key_content.content | b64decode }}"
        dest: "{{ ram_secrets_dir }}/{{ ram_key.file }}"
        mode: "0600"
        force: false
      delegate_to: localhost
      become: false
      no_log: true
      diff: false
