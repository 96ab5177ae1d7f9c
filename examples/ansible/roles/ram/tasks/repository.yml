# Adds the apt repository at ram_apt_url. Except with --check, it sets ram_offered_version.

# The key comes from the control node, so that the web server need not be trusted.
- name: Install the key of the repository
  ansible.builtin.copy:
    src: "{{ ram_apt_key }}"
    dest: /etc/apt/keyrings/ram.asc
    mode: "0644"

- name: Add the repository
  ansible.builtin.copy:
    content: |
      # Written by Ansible from ram_apt_url.
      deb [signed-by=/etc/apt/keyrings/ram.asc] {{ ram_apt_url }} stable main
    dest: /etc/apt/sources.list.d/ram.list
    mode: "0644"

- name: Find the latest version in the repository
  when: not ansible_check_mode
  block:
    # By default, apt only warns of an unreachable server or a wrong signature, and continues with its earlier list.
    - name: Fetch the repository's list of packages
      ansible.builtin.command: >-
        apt-get update --error-on=any --no-list-cleanup
        -o Dir::Etc::SourceList=sources.list.d/ram.list -o Dir::Etc::SourceParts=-
      changed_when: false

    - name: Query the version that apt would install
      ansible.builtin.command: apt-cache policy ram
      environment:
        LC_ALL: C
      register: ram_policy
      changed_when: false
      failed_when: "ram_policy.stdout is not search('Candidate: [0-9]')"

    - name: Record it
      ansible.builtin.set_fact:
        ram_offered_version: "{{ ram_policy.stdout | regex_search('(?<=Candidate: ).*') }}"
