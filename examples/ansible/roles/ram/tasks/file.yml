# Copies the package for the host's architecture to /var/cache/ram.deb. Except with --check, it sets ram_offered_version.

- name: Query the architecture
  ansible.builtin.command: dpkg --print-architecture
  register: ram_architecture
  check_mode: false
  changed_when: false

- name: Select and copy the package
  vars:
    ram_pattern: "{{ ram_package_dir }}/ram_*_{{ ram_architecture.stdout }}.deb"
    ram_candidates: "{{ query('ansible.builtin.fileglob', ram_pattern) }}"
  block:
    - name: Require exactly one package
      ansible.builtin.assert:
        that: ram_candidates | length == 1
        quiet: true
        fail_msg: >-
          {{ ram_candidates | length }} files match {{ ram_pattern }}. Set ram_package_dir to a directory that has only
          the version to install.

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ ram_candidates[0] }}"
        dest: /var/cache/ram.deb
        mode: "0644"

- name: Find the version of the package
  when: not ansible_check_mode
  block:
    - name: Query the version of the package
      ansible.builtin.command: dpkg-deb --field /var/cache/ram.deb Version
      register: ram_version
      changed_when: false

    - name: Record it
      ansible.builtin.set_fact:
        ram_offered_version: "{{ ram_version.stdout }}"
