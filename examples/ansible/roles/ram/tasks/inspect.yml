- name: Query the installed package
  ansible.builtin.command: dpkg-query --show --showformat '${db:Status-Status} ${Version}' ram
  register: ram_query
  changed_when: false
  failed_when: ram_query.rc not in [0, 1] # 1 if the package is unknown

- name: Record its version, which is empty if it is not installed
  ansible.builtin.set_fact:
    ram_installed_version: "{{ ram_query.stdout.split()[1] if ram_query.stdout.startswith('installed ') else '' }}"
