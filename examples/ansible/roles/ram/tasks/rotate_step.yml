# Changes the cluster key on the first host as ram_keygen_flag specifies, and copies it to the control node and all hosts.

- name: Change the key on the first host
  ansible.builtin.command: "{{ ram_commands.keygen }} {{ ram_keygen_flag }} /etc/ram/{{ ram_cluster }}.key"
  run_once: true
  changed_when: true

- name: Read the key
  ansible.builtin.slurp:
    src: /etc/ram/{{ ram_cluster }}.key
  run_once: true
  register: ram_key_content
  no_log: true

- name: Save the key on the control node
  delegate_to: localhost
  become: false
  run_once: true
  no_log: true
  diff: false
  block:
    - name: Save it as it is
      ansible.builtin.copy:
        content: "{{ ram_key_content.content | b64decode }}"
        dest: "{{ ram_key_copy }}"
        mode: "0600"
      when: not ram_key_in_vault | bool

    - name: Save it in the vault
      ansible.builtin.command:
        argv: [ansible-vault, encrypt, --output, "{{ ram_key_copy }}"]
        stdin: "{{ ram_key_content.content | b64decode }}"
        stdin_add_newline: false
      environment:
        ANSIBLE_VAULT_PASSWORD_FILE: "{{ lookup('ansible.builtin.config', 'DEFAULT_VAULT_PASSWORD_FILE') }}"
      when: ram_key_in_vault | bool
      changed_when: true

- name: Install the key
  ansible.builtin.copy:
    content: "{{ ram_key_content.content | b64decode }}"
    dest: /etc/ram/{{ ram_cluster }}.key
    mode: "0600"
  no_log: true
  diff: false
