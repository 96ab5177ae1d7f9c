# Installs what is missing on the hosts of a cluster. It never restarts PostgreSQL. For upgrades, see upgrade.yml.

- name: Inspect the host
  ansible.builtin.import_tasks: inspect.yml

# A cluster that is stopped now would otherwise take the port at the next boot. Without ram_apply, a running
# one may be about to be adopted, and the adoption disables it.
- name: Check Debian's clusters
  when: ram_installed_version | length == 0
  block:
    - name: List Debian's clusters
      # A removal of the packages keeps the clusters, which are back with the next installation. Until then there is no
      # pg_lsclusters, so its first four columns are derived from their files.
      ansible.builtin.shell: |
        if command -v pg_lsclusters >/dev/null; then exec pg_lsclusters --no-header --start-conf; fi
        for file in /etc/postgresql/*/*/postgresql.conf; do
          [ -f "$file" ] || continue
          dir=$(dirname "$file")
          port=$(sed -n 's/^[[:space:]]*port[[:space:]=][^0-9#]*\([0-9][0-9]*\).*/\1/p' "$file" | tail -n 1)
          start=$(sed -n 's/^[[:space:]]*\([a-z][a-z]*\).*/\1/p' "$dir/start.conf" 2>/dev/null | head -n 1)
          echo "$(basename "$(dirname "$dir")") $(basename "$dir") ${port:-5432} down,${start:-auto}"
        done
      register: ram_debian
      check_mode: false
      changed_when: false

    - name: Require that none starts on the port of PostgreSQL
      ansible.builtin.assert:
        that: ram_conflicts | length == 0
        quiet: true
        fail_msg: >-
          Debian's cluster {{ ram_conflicts | join(', ') }} uses port {{ ram_postgres_port }}, now or after the next boot. To
          keep its data in use, adopt it while it runs (ram_apply: false). Otherwise stop it, and write "manual" to its
          start.conf in /etc/postgresql.
          If this node has another port, set ram_postgres_port for the host; use 0 for a witness.
      vars:
        ram_starts_at_boot: 'down\S*,auto\b'
        ram_runs_or_starts: 'online|\S*,auto\b'
        ram_state: "{{ ram_runs_or_starts if ram_apply | bool else ram_starts_at_boot }}"
        ram_line: '^(\S+) +(\S+) +{{ ram_postgres_port }} +({{ ram_state }}).*'
        ram_conflicts: "{{ ram_debian.stdout_lines | select('match', ram_line) | map('regex_replace', ram_line, ram_name) | list }}"
        ram_name: '\1/\2'

# This precedes PostgreSQL, because the package keeps Debian from creating a default cluster on port 5432.
- name: Install ram
  when: ram_installed_version | length == 0
  block:
    - name: Provide the package
      ansible.builtin.import_tasks: package.yml

    - name: Install the package
      ansible.builtin.import_tasks: install.yml
      when: not ansible_check_mode

# The remaining tasks need the package's programs and its service.
- name: End a run with --check on a host without ram
  ansible.builtin.meta: end_host
  when: ansible_check_mode and ram_installed_version | length == 0

- name: Install what the spec needs
  ansible.builtin.import_tasks: needs.yml

- name: Select the names of the commands
  ansible.builtin.import_tasks: commands.yml

- name: Create the directory of the secrets
  ansible.builtin.file:
    path: "{{ ram_secrets_dest }}"
    state: directory
    mode: "0755"
  when: ram_secrets_dest != '/etc/ram'

- name: Create the keys that the control node lacks
  ansible.builtin.include_tasks: key.yml
  loop:
    - { file: "{{ ram_cluster }}.key", dir: /etc/ram, command: "{{ ram_commands.keygen }}" }
    - { file: backup.key, dir: "{{ ram_secrets_dest }}", command: ramctrl backup keygen --out }
  loop_control:
    loop_var: ram_key
    label: "{{ ram_key.file }}"
  when: not ansible_check_mode and (ram_secrets_dir ~ '/' ~ ram_key.file) is not exists

- name: Install the secrets
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ '/etc/ram' if item | basename == ram_cluster ~ '.key' else ram_secrets_dest }}/{{ item | basename }}"
    mode: "0600"
    force: "{{ ram_replace_secrets }}"
    backup: true # a replaced key may be the only one that decrypts a backup
  loop: "{{ ram_secrets }}"
  register: ram_installed
  no_log: true
  diff: false

- name: Compare the secrets
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ '/etc/ram' if item | basename == ram_cluster ~ '.key' else ram_secrets_dest }}/{{ item | basename }}"
  loop: "{{ ram_secrets }}"
  check_mode: true
  register: ram_compared
  no_log: true
  diff: false

- name: Require the same secrets as on the control node
  ansible.builtin.assert:
    that: ram_different | length == 0
    quiet: true
    fail_msg: >-
      These files differ in {{ ram_secrets_dest }} of the host: {{ ram_different | join(', ') }}. Copy the host's files to the control
      node. Only if you have changed them there on purpose, replace them with -e ram_replace_secrets=true.
  vars:
    # With --check, the files that would be installed still differ.
    ram_pending: "{{ ram_installed.results | select('changed') | map(attribute='item') | list if ansible_check_mode else [] }}"
    # So does the cluster key after an interrupted rotation, which the next one repairs.
    ram_rotated: "{{ [ram_secrets_dir ~ '/' ~ ram_cluster ~ '.key'] if ram_rotate_key | bool else [] }}"
    ram_different: >-
      {{ ram_compared.results | select('changed') | map(attribute='item') | difference(ram_pending + ram_rotated) }}

- name: Install the spec
  ansible.builtin.copy:
    src: "{{ ram_spec }}"
    dest: /etc/ram/{{ ram_cluster }}.hcl
    mode: "0644"
    validate: ramctrl validate %s
  when: ram_spec | length > 0
  diff: false

- name: Install the environment of the service
  ansible.builtin.copy:
    content: |
      # Written by Ansible from ram_environment.
      {% for name, value in ram_environment | dictsort %}
      {{ name }}={{ value | quote }}
      {% endfor %}
    dest: /etc/ram/{{ ram_cluster }}.env
    mode: "0600"
  when: ram_environment | length > 0
  register: ram_environment_copy
  no_log: true
  diff: false

# The first revision is rejected if the credentials of a bucket are wrong, and ramd reads them only when it starts.
- name: Apply a changed environment, unless the cluster has a revision
  when: ram_environment_copy is changed and ram_installed_version | length > 0
  block:
    - name: Query the revision
      ansible.builtin.command: ramctrl status -o json
      register: ram_earlier_status
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Restart ramd
      ansible.builtin.systemd:
        name: ramd@{{ ram_cluster }}
        state: restarted
      when: ram_earlier_status.rc == 0 and (ram_earlier_status.stdout | from_json).revision == 0

- name: Enable and start the service
  ansible.builtin.systemd:
    name: ramd@{{ ram_cluster }}
    enabled: true
    state: started

- name: Check the address of ramd
  when: not ansible_check_mode
  block:
    - name: Wait until ramd is a member, or has a reason not to be
      ansible.builtin.import_tasks: wait.yml
      vars:
        ram_awaited: ramd is a member, or has a reason not to be
        ram_probe: >-
          ramd status -o json 2>/dev/null | grep -Eq '"phase":"member"|"reason":' || { ramd status; false; }

    - name: Query ramd
      ansible.builtin.command: ramd status -o json
      register: ram_started
      changed_when: false

    - name: Require that other hosts can reach its address
      ansible.builtin.assert:
        that: "'on its own host' not in ram_reason"
        quiet: true
        fail_msg: "{{ ram_reason }}"
      vars:
        ram_reason: "{{ (ram_started.stdout | from_json).reason | default('') }}"

- name: Let ramd hold the virtual address
  ansible.builtin.import_tasks: capabilities.yml
  when: not ansible_check_mode and ram_needs.virtual_address

- name: Initialize the cluster
  when: not ansible_check_mode
  run_once: true
  block:
    - name: Wait until the cluster has formed
      ansible.builtin.import_tasks: wait.yml
      vars:
        ram_awaited: the cluster has formed
        ram_probe: ramctrl status >/dev/null 2>&1 || { ramd status; false; }

    - name: Query the revision
      ansible.builtin.command: ramctrl status -o json
      register: ram_status
      until: ram_status.rc == 0
      retries: 5
      delay: 2
      changed_when: false

    - name: Apply the first revision
      ansible.builtin.command: ramctrl apply /etc/ram/{{ ram_cluster }}.hcl --auto-approve
      when: ram_apply | bool and ram_spec | length > 0 and (ram_status.stdout | from_json).revision == 0
      register: ram_first_apply
      changed_when: true

    # Its warnings reveal a reinstallation whose repository is not mounted.
    - name: Show the first plan
      ansible.builtin.debug:
        var: ram_first_apply.stdout_lines
      when: ram_first_apply is not skipped

    - name: Wait until the cluster is healthy
      ansible.builtin.import_tasks: health.yml
      when: ram_apply | bool

    - name: Take the first backup
      ansible.builtin.import_tasks: backup.yml
      when: ram_apply | bool and ram_first_backup | bool

- name: Rotate the cluster key and the secrets
  ansible.builtin.include_tasks: rotate.yml
  when: not ansible_check_mode and ram_rotate_key | bool

- name: Save the files of a client
  ansible.builtin.import_tasks: client.yml
  run_once: true
  when:
    - not ansible_check_mode and ram_apply | bool and ram_client | length > 0
    - (ram_secrets_dir ~ '/' ~ ram_client.user ~ '.password') is file
