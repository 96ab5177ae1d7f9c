# ram_cluster has no default. It is the name of the cluster in the spec.

# The inventory's group with all hosts of the cluster. A key is generated only by a play that includes all of them.
ram_group: ram

# The directory on the control node with one package, ram_VERSION_ARCHITECTURE.deb, for each architecture.
ram_package_dir: "{{ playbook_dir }}"

# The URL at which a web server has the directory bin/packages/apt. If it is set, it replaces ram_package_dir.
ram_apt_url: ""

# That repository's public key on the control node, a copy of bin/packages/apt/ram.asc.
ram_apt_key: "{{ playbook_dir }}/ram.asc"

# Debian packages besides those that the spec needs, such as the next major version of PostgreSQL. All are installed if
# missing. Only patch.yml upgrades them.
ram_other_packages: []

# PostgreSQL's apt repository, which is added if the host's sources lack a package postgresql-VERSION. Empty forbids that.
ram_pgdg_url: https://apt.postgresql.org/pub/repos/apt

# That repository's public key on the hosts. Debian's package postgresql-common has it.
ram_pgdg_key: /usr/share/postgresql-common/pgdg/apt.postgresql.org.asc

# The spec on the control node, as a single file. It is empty if the cluster is installed from Git.
ram_spec: "{{ '' if 'RAMD_GIT_URL' in ram_environment else playbook_dir ~ '/' ~ ram_cluster ~ '.hcl' }}"

# The file on the control node from which the role derives the needs of the hosts. With Git, it may be missing.
ram_needs_spec: "{{ ram_spec or playbook_dir ~ '/' ~ ram_cluster ~ '.hcl' }}"

# The node's PostgreSQL port in the spec, or 0 for a witness. The installation fails if a cluster of Debian uses it.
ram_postgres_port: 5432

# Whether to apply the spec to a cluster that has no revision yet. Later changes are never applied.
ram_apply: true

# The variables in /etc/ram/CLUSTER.env, such as RAMD_GIT_URL. A change takes effect at the next start of ramd.
ram_environment: >-
  {{ (lookup('ansible.builtin.file', ram_environment_file) | from_yaml if ram_environment_file is file else {}) or {} }}

# A YAML file on the control node with the default of ram_environment. It may be missing, or encrypted with Ansible Vault.
ram_environment_file: "{{ playbook_dir }}/secrets/environment.yml"

# Whether to take a backup if the cluster has none, and to verify one if none is verified. It needs a backup block.
ram_first_backup: false

# The application's role and database, as in { user: app, dbname: orders }. If they are set, and ram_secrets_dir has the
# password as USER.password, the role saves USER.uri, USER.pgpass and ca.crt in ram_client_dir on the control node.
ram_client: {}
ram_client_dir: "{{ playbook_dir }}/secrets"

# The directory on the control node with the cluster's keys. Its files may be encrypted with Ansible Vault.
ram_secrets_dir: "{{ playbook_dir }}/secrets/{{ ram_cluster }}"

# The directory on the hosts for these files, except for the cluster key. Clusters that share a host need different ones.
ram_secrets_dest: /etc/ram

# The files to install there with mode 0600.
ram_secrets: "{{ query('ansible.builtin.fileglob', ram_secrets_dir ~ '/*') }}"

# Whether to replace a secret that differs on a host. The host keeps the old file as NAME.PID.TIME~.
ram_replace_secrets: false

# Whether to replace the cluster key, and then the cluster's tokens, passwords and CA. Set it for one run, with -e.
ram_rotate_key: false

# The approximate time to wait for the cluster to form or to become healthy, in seconds.
ram_timeout: 300

# The time that patch.yml waits for a host to reboot, in seconds.
ram_reboot_timeout: 900

# Whether patch.yml reboots a host although commits stop meanwhile, as with only two data nodes.
ram_accept_downtime: false
