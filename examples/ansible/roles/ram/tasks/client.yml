# Saves what libpq needs to connect as ram_client.user, and to verify the server. The URI names the other two files, so
# that the password appears on no command line.

- name: Query the connection string
  ansible.builtin.command:
    argv: "{{ ram_commands.dsn.split() + ['--user', ram_client.user | string, '--dbname', ram_client.dbname | string] }}"
  register: ram_dsn
  changed_when: false

- name: Read the certificate of the CA, which the string names if the servers use TLS
  ansible.builtin.slurp:
    src: "{{ ram_dsn.stdout | regex_search('(?<=sslrootcert=)[^&]*') | urldecode }}"
  register: ram_ca
  when: "'sslrootcert=' in ram_dsn.stdout"

- name: Save the files on the control node
  delegate_to: localhost
  become: false
  block:
    - name: Create the directory of the client's files
      ansible.builtin.file:
        path: "{{ ram_client_dir }}"
        state: directory
        mode: "0700"

    - name: Save the certificate
      ansible.builtin.copy:
        content: "{{ ram_ca.content | b64decode }}"
        dest: "{{ ram_client_dir }}/ca.crt"
        mode: "0644"
      when: ram_ca is not skipped

    # See https://www.postgresql.org/docs/current/libpq-pgpass.html.
    - name: Save the password file
      ansible.builtin.copy:
        content: |
          *:*:*:{{ ram_client.user }}:{{ ram_password | regex_replace(ram_special, ram_escaped) }}
        dest: "{{ ram_client_dir }}/{{ ram_client.user }}.pgpass"
        mode: "0600"
      vars:
        ram_password: "{{ lookup('ansible.builtin.file', ram_secrets_dir ~ '/' ~ ram_client.user ~ '.password') }}"
        ram_special: '([:\\])'
        ram_escaped: '\\\1'
      no_log: true
      diff: false

    - name: Save the connection string
      ansible.builtin.copy:
        content: |
          {{ ram_local_dsn }}&passfile={{ (ram_client_dir ~ '/' ~ ram_client.user ~ '.pgpass') | urlencode }}
        dest: "{{ ram_client_dir }}/{{ ram_client.user }}.uri"
        mode: "0644"
      vars:
        ram_local_dsn: >-
          {{ ram_dsn.stdout | regex_replace('(?<=sslrootcert=)[^&]*', (ram_client_dir ~ '/ca.crt') | urlencode) }}
