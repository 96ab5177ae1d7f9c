# Installs what the spec and ram_other_packages require of the host, and sets ram_needs. The installed ramctrl derives the
# needs, so that a host which joins later gets the same as the others.

- name: Derive the needs of the spec
  ansible.builtin.command:
    cmd: ramctrl validate -o json -
    stdin: "{{ lookup('ansible.builtin.file', ram_needs_spec) }}"
  when: ram_needs_spec is file and ram_postgres_port | int != 0
  register: ram_validation
  check_mode: false
  changed_when: false
  failed_when: false # the installation of the spec reports its errors, and a spec from Git may have several files

# ram 0.3 and earlier report no needs.
- name: Record them
  ansible.builtin.set_fact:
    ram_needs: "{{ ram_validated.specs[0].needs | default(ram_no_needs) }}"
  vars:
    ram_validated: "{{ ram_validation.stdout | default('{}', true) | from_json }}"
    ram_no_needs: { packages: [], postgres: 0, modules: [], virtual_address: false }

- name: Report that they are unknown
  ansible.builtin.debug:
    msg: >-
      The needs of the spec could not be derived from {{ ram_needs_spec }}, so list all packages in ram_other_packages.
      For an endpoint, follow /usr/share/ram/endpoint.conf.
  when: ram_postgres_port | int != 0 and '"needs"' not in ram_validation.stdout | default('')

- name: Install the packages
  vars:
    ram_packages: "{{ (['logrotate'] + ram_needs.packages + ram_other_packages) | unique }}"
  block:
    - name: Fetch the lists of packages
      ansible.builtin.apt:
        cache_valid_time: 86400
      changed_when: false

    - name: Add PostgreSQL's repository if it is needed
      ansible.builtin.import_tasks: pgdg.yml
      when: ram_pgdg_url | length > 0

    # ramd runs its own PgBouncer. Debian's service would take its port, but one that exists already may have users.
    - name: Keep Debian's PgBouncer from starting
      ansible.builtin.command:
        cmd: systemctl mask pgbouncer.service
        creates: /usr/sbin/pgbouncer
      when: "'pgbouncer' in ram_needs.packages"

    - name: Install the other packages
      ansible.builtin.apt:
        name: "{{ ram_packages }}"
      when: not (ansible_check_mode and ram_pgdg is changed)

# Debian names most such packages after the module, as in postgresql-15-cron for pg_cron and postgresql-15-pgvector for
# vector. The plan names an extension that is still missing.
- name: Find the packages of missing extensions and libraries
  ansible.builtin.shell: |
    version={{ ram_needs.postgres }}
    for module in {{ ram_needs.modules | map('quote') | join(' ') }}; do
      [ ! -e "/usr/share/postgresql/$version/extension/$module.control" ] || continue
      [ ! -e "/usr/lib/postgresql/$version/lib/${module%.so}.so" ] || continue
      name=$(printf %s "${module%.so}" | tr _ -)
      for suffix in "$name" "${name#pg-}" "pg$name" "$name-3"; do
        if apt-cache pkgnames "postgresql-$version-" | grep -Fx "postgresql-$version-$suffix"; then break; fi
      done
    done
  when: ram_needs.modules | length > 0
  register: ram_module_packages
  check_mode: false
  changed_when: false

- name: Install these packages
  ansible.builtin.apt:
    name: "{{ ram_module_packages.stdout_lines }}"
  when: ram_module_packages.stdout_lines | default([]) | length > 0

# The permission is that of one cluster's service, so other clusters on the host cannot claim addresses.
- name: Permit the virtual address of the endpoint
  when: ram_needs.virtual_address
  block:
    - name: Create the directory of the service's settings
      ansible.builtin.file:
        path: /etc/systemd/system/ramd@{{ ram_cluster }}.service.d
        state: directory
        mode: "0755"

    - name: Install endpoint.conf
      ansible.builtin.copy:
        src: /usr/share/ram/endpoint.conf
        remote_src: true
        dest: /etc/systemd/system/ramd@{{ ram_cluster }}.service.d/endpoint.conf
        mode: "0644"

    - name: Reload the settings of systemd
      ansible.builtin.systemd:
        daemon_reload: true
