# Replaces the cluster key, and then the tokens, passwords and CA. Each run generates a new key, so that an interrupted
# run can simply be repeated.

- name: Record the key's path on the control node
  ansible.builtin.set_fact:
    ram_key_copy: "{{ ram_secrets_dir }}/{{ ram_cluster }}.key"

- name: Check the rotation
  run_once: true
  block:
    - name: Query the nodes
      ansible.builtin.command: ramctrl nodes -o json
      register: ram_nodes_before
      changed_when: false

    # A removed host must not receive the new key, and no node may keep the old one.
    - name: Require one host for each node
      ansible.builtin.assert:
        that:
          - groups[ram_group] | difference(ansible_play_hosts) | length == 0
          - ansible_play_hosts | length == ram_node_names | length
        quiet: true
        fail_msg: >-
          The cluster has the nodes {{ ram_node_names | join(', ') }}, but this run has the hosts
          {{ ansible_play_hosts | join(', ') }}. Correct the inventory, and run the playbook without --limit.
      vars:
        ram_node_names: "{{ (ram_nodes_before.stdout | from_json).nodes | map(attribute='name') | list }}"

    - name: Read the first host's key
      ansible.builtin.slurp:
        src: /etc/ram/{{ ram_cluster }}.key
      register: ram_key_content
      no_log: true

    - name: Compare it with that of the control node
      ansible.builtin.set_fact:
        ram_same_password_key: >-
          {{ ram_key_content.content | b64decode | regex_findall(ram_password_key)
          == lookup('ansible.builtin.file', ram_key_copy) | regex_findall(ram_password_key) }}
        ram_key_in_vault: "{{ lookup('ansible.builtin.pipe', 'head -c 14 ' ~ ram_key_copy | quote) == '$ANSIBLE_VAULT' }}"
      vars:
        ram_password_key: 'AGE-SECRET-KEY-\S+'
      no_log: true

    # A rotation keeps this part of the file. The first host's file replaces all other copies.
    - name: Require the same key for the passwords in the spec
      ansible.builtin.assert:
        that: ram_same_password_key | bool
        quiet: true
        fail_msg: >-
          {{ ram_key_copy }} and the file in /etc/ram of this host have different keys for passwords. If you have just
          added one on the control node with --password-key, repeat the command with -e ram_replace_secrets=true too.
          Otherwise the control node's file is outdated or belongs to another cluster. Move it out of its directory, and
          run the playbook again, which then fetches the host's file.

    - name: Require the password of the vault, if the key is in one
      ansible.builtin.assert:
        that: not ram_key_in_vault | bool or lookup('ansible.builtin.config', 'DEFAULT_VAULT_PASSWORD_FILE') is truthy
        quiet: true
        fail_msg: "{{ ram_key_copy }} is encrypted. Set ANSIBLE_VAULT_PASSWORD_FILE, so that the new key can be too."

# While the first file is copied, all hosts still have a key in common.
- name: Add a new key, and then remove the old one
  ansible.builtin.include_tasks: rotate_step.yml
  loop: [--rotate, --drop-old]
  loop_control:
    loop_var: ram_keygen_flag

- name: Replace the secrets that a holder of the old key may have
  run_once: true
  block:
    # Otherwise the CA, which is derived from the key, would stay the same.
    - name: Wait until all nodes report only the new key
      ansible.builtin.command: ramctrl nodes -o json
      register: ram_nodes_after
      vars:
        ram_old_reports: "{{ (ram_nodes_before.stdout | from_json).nodes | map(attribute='report', default={}) | list }}"
        ram_old_ids: "{{ ram_old_reports | map(attribute='key_id', default='') | list }}"
        ram_reports: "{{ (ram_nodes_after.stdout | from_json).nodes | map(attribute='report', default={}) | list }}"
        ram_ids: "{{ ram_reports | map(attribute='key_id', default='') | unique | list }}"
      until: >-
        ram_nodes_after.rc == 0 and ram_ids | length == 1 and ram_ids[0] not in ram_old_ids + ['']
        and ram_reports | selectattr('previous_key_id', 'defined') | list | length == 0
      retries: "{{ ram_timeout | int // 2 }}"
      delay: 2
      changed_when: false

    - name: Rotate the tokens, the passwords and the CA
      ansible.builtin.command: ramctrl secrets rotate --auto-approve
      changed_when: true

    - name: Wait until the cluster is healthy
      ansible.builtin.import_tasks: health.yml
