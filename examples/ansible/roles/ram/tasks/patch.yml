# Updates the Debian packages of one host, and reboots it. It fails unless the cluster is healthy again.

- name: Require one host at a time
  ansible.builtin.assert:
    that: ansible_play_batch | length == 1
    quiet: true
    fail_msg: "Only one host may be down at a time. Add serial: 1 to the play."

- name: Inspect the host
  ansible.builtin.import_tasks: inspect.yml

- name: Fetch the lists of packages
  ansible.builtin.apt:
    update_cache: true

- name: Prepare the cluster
  when: not ansible_check_mode
  block:
    - name: Require a healthy cluster before the host is changed
      ansible.builtin.import_tasks: health.yml
      vars:
        ram_checked: "{{ ram_host_clusters }}"

    # The primary may have changed since the hosts were ordered.
    - name: Find the host's role
      ansible.builtin.import_tasks: role.yml

    # The shutdown would switch over too, but would continue after a failure. A rejection, as while a standby lags, has
    # changed nothing and can be retried.
    - name: Switch over
      ansible.builtin.command: ramctrl switchover --auto-approve -o json
      when: ram_is_primary | bool
      register: ram_switchover
      until: ram_accept_downtime | bool or ((ram_switchover.stdout or '{}') | from_json).get('outcome') != 'rejected'
      retries: "{{ ram_timeout | int // 2 }}"
      delay: 2
      changed_when: ram_switchover.rc == 0
      failed_when: ram_switchover.rc != 0 and not ram_accept_downtime | bool

    - name: Reserve the host's turn
      ansible.builtin.import_tasks: reserve.yml

- name: Update the host
  block:
    # This installs new dependencies, such as a kernel, and removes no package. It keeps modified configuration files.
    - name: Update the packages
      ansible.builtin.apt:
        upgrade: safe
        force_apt_get: true

    - name: Check again, because another host may have failed during the update
      ansible.builtin.import_tasks: reserve.yml
      when: not ansible_check_mode
  rescue:
    # The next run begins with another host, which would have to wait until the reservation expires.
    - name: Release the host's turn
      ansible.builtin.command: env RAM_CLUSTER={{ item }} ramctrl nodes reserve --release
      loop: "{{ ram_host_clusters }}"
      changed_when: true

    - name: End the run
      ansible.builtin.fail:
        msg: The host was not rebooted, because of the error above. Correct it, and run the playbook again.

- name: Reboot the host
  when: not ansible_check_mode
  block:
    - name: Reboot
      ansible.builtin.reboot:
        reboot_command: systemctl reboot
        reboot_timeout: "{{ ram_reboot_timeout }}"

    # The reservation ends when the node has reported from the new boot that it is healthy, and that its poolers work.
    - name: Wait until the node is back, and the cluster is healthy
      ansible.builtin.command: env RAM_CLUSTER={{ item }} ramctrl health -o json
      loop: "{{ ram_host_clusters }}"
      register: ram_health
      until: >-
        ram_health.rc == 0
        and 'node_reserved' not in (ram_health.stdout | from_json).conditions | default([]) | map(attribute='code')
      retries: "{{ ram_timeout | int // 2 }}"
      delay: 2
      changed_when: false
