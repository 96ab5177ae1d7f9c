# Sets ram_is_primary.

- name: Query the host's node
  ansible.builtin.command: ramd status -o json
  register: ram_daemon
  check_mode: false
  changed_when: false

- name: Query the primary
  ansible.builtin.command: ramctrl status -o json
  register: ram_status
  check_mode: false
  changed_when: false

- name: Record whether the host has the primary
  ansible.builtin.set_fact:
    ram_is_primary: "{{ (ram_status.stdout | from_json).primary | default('') == (ram_daemon.stdout | from_json).node }}"
