# Adds PostgreSQL's apt repository if the host's sources lack a package of ram_packages that belongs to a major version.
#
# See https://wiki.postgresql.org/wiki/Apt.

- name: List the available packages of PostgreSQL
  ansible.builtin.command: apt-cache search --names-only ^postgresql-[0-9]
  register: ram_available
  check_mode: false
  changed_when: false

- name: Add PostgreSQL's repository
  vars:
    ram_available_names: "{{ ram_available.stdout_lines | map('regex_replace', ' .*', '') | list }}"
    ram_unavailable: "{{ ram_packages | select('match', 'postgresql-[0-9][a-z0-9.+-]*$') | difference(ram_available_names) }}"
  when: ram_unavailable | length > 0
  block:
    - name: Install the package that has the repository's key
      ansible.builtin.apt:
        name: postgresql-common

    - name: Query the release of Debian
      ansible.builtin.shell: . /etc/os-release && echo "$VERSION_CODENAME"
      register: ram_codename
      check_mode: false
      changed_when: false

    - name: Add the repository of PostgreSQL
      ansible.builtin.copy:
        content: |
          # Written by Ansible from ram_pgdg_url.
          deb [signed-by={{ ram_pgdg_key }}] {{ ram_pgdg_url }} {{ ram_codename.stdout }}-pgdg main
        dest: /etc/apt/sources.list.d/ram-pgdg.list
        mode: "0644"
      register: ram_pgdg

    # By default, apt only warns of an unreachable server or a wrong signature.
    - name: Fetch the list of PostgreSQL's packages
      ansible.builtin.command: >-
        apt-get update --error-on=any --no-list-cleanup
        -o Dir::Etc::SourceList=sources.list.d/ram-pgdg.list -o Dir::Etc::SourceParts=-
      when: not ansible_check_mode
      changed_when: false
