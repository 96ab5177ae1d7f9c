# With serial, Ansible continues after a host has become unreachable, even with any_errors_fatal.
- name: Require that no host was lost
  ansible.builtin.assert:
    that: ram_lost | length == 0
    quiet: true
    fail_msg: "These hosts are unreachable or have failed: {{ ram_lost | join(', ') }}. Repair them, and run the playbook again."
  vars:
    ram_lost: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) }}"

- name: Query the installed package
  ansible.builtin.command: dpkg-query --show --showformat '${db:Status-Status} ${Version}' ram
  register: ram_query
  check_mode: false
  changed_when: false
  failed_when: ram_query.rc not in [0, 1] # 1 if the package is unknown

- name: Record its version, which is empty if it is not installed
  ansible.builtin.set_fact:
    ram_installed_version: "{{ ram_query.stdout.split()[1] if ram_query.stdout.startswith('installed ') else '' }}"

- name: List the running ramds
  ansible.builtin.command: systemctl list-units --state=active --plain --no-legend ramd@*.service
  register: ram_units
  check_mode: false
  changed_when: false

- name: Record their clusters
  ansible.builtin.set_fact:
    ram_host_clusters: "{{ ([ram_cluster] + ram_units.stdout | regex_findall('ramd@([a-z0-9-]+)[.]service')) | unique }}"
