# The package may be that of release 0.1.0, in which these commands are at the top level.

- name: Check whether ramctrl has the current commands
  ansible.builtin.command: ramctrl connect --help
  register: ram_connect_help
  check_mode: false
  changed_when: false
  failed_when: ram_connect_help.rc not in [0, 2] # 2 if the command is unknown

- name: Record their names
  ansible.builtin.set_fact:
    ram_commands:
      keygen: ramctrl {{ 'secrets' if ram_connect_help.rc == 0 else '' }} keygen
      dsn: ramctrl {{ 'connect' if ram_connect_help.rc == 0 else '' }} dsn
