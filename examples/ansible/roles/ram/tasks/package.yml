# Makes ram's package available to the host. Except with --check, it sets ram_offered_version.

- name: Copy the package from the control node
  ansible.builtin.import_tasks: file.yml
  when: ram_apt_url | length == 0

- name: Add the apt repository
  ansible.builtin.import_tasks: repository.yml
  when: ram_apt_url | length > 0
