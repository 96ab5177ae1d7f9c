# Upgrades the package on one host. The package restarts ramd, and PostgreSQL keeps running.

- name: Require one host at a time
  ansible.builtin.assert:
    that: ansible_play_batch | length == 1
    quiet: true
    fail_msg: "Restarting several ramds at once can cost the cluster its quorum. Add serial: 1 to the play."

- name: Inspect the host
  ansible.builtin.import_tasks: inspect.yml

- name: Provide the package
  ansible.builtin.import_tasks: package.yml
  when: ram_installed_version | length > 0

# With --check, the package was not copied, and only that task shows that it differs.
- name: Upgrade the host
  when: not ansible_check_mode and ram_installed_version | length > 0 and ram_installed_version != ram_offered_version
  vars:
    # A cluster that is being added to the host cannot be healthy yet.
    ram_checked: "{{ ram_host_clusters if ram_is_set_up else ram_host_clusters[1:] }}"
    ram_is_set_up: "{{ ram_service.stdout_lines | intersect(['ActiveState=active', 'UnitFileState=enabled']) | length > 0 }}"
  block:
    - name: Query the service
      ansible.builtin.command: systemctl show --property ActiveState,UnitFileState ramd@{{ ram_cluster }}
      register: ram_service
      changed_when: false

    # Replacing a ramd that is down cannot harm the cluster, and may be the repair.
    - name: Require a healthy cluster before stopping a ramd
      ansible.builtin.import_tasks: health.yml
      when: "'ActiveState=active' in ram_service.stdout_lines or not ram_is_set_up"

    - name: Install the package
      ansible.builtin.import_tasks: install.yml

    - name: Check the new ramd, unless the host is not set up yet
      when: ram_is_set_up
      block:
        - name: Start the service
          ansible.builtin.systemd:
            name: ramd@{{ ram_cluster }}
            state: started

        - name: Query the new ramd
          ansible.builtin.command: ramd status -o json
          register: ram_daemon
          until: ram_daemon.rc == 0
          retries: "{{ ram_timeout | int // 2 }}"
          delay: 2
          changed_when: false

        # Until then, the leader would derive the health from the last report of the previous ramd.
        - name: Wait until the new ramd has reported to the leader
          ansible.builtin.command: ramctrl version -o json
          vars:
            ram_local: "{{ ram_daemon.stdout | from_json }}"
          register: ram_versions
          until: >-
            (ram_versions.stdout | from_json).nodes | default([]) | selectattr('node', 'eq', ram_local.node)
            | selectattr('ramd', 'eq', ram_local.version) | list | length > 0
          retries: "{{ ram_timeout | int // 2 }}"
          delay: 2
          changed_when: false

    - name: Require a healthy cluster before the next host
      ansible.builtin.import_tasks: health.yml
