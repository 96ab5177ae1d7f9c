# Without this, a new cluster has no backup until the first scheduled one.

- name: List the backups
  ansible.builtin.command: ramctrl backup list -o json
  register: ram_backups
  changed_when: false

- name: Take a backup
  ansible.builtin.command: ramctrl backup create
  when: (ram_backups.stdout | from_json).backups | length == 0
  changed_when: true

- name: Verify it
  ansible.builtin.command: ramctrl backup verify
  when: (ram_backups.stdout | from_json).backups | selectattr('verified_at', 'defined') | list | length == 0
  changed_when: true
