# The contents of the deb and rpm packages that "make packages" builds.
name: ram
arch: ${ARCH}
platform: linux
version: ${PACKAGE_VERSION}
version_schema: none
maintainer: The ram authors <https://github.com/ramhq/ram/issues>
vendor: ram
homepage: https://github.com/ramhq/ram
license: Apache-2.0
section: database
priority: optional
description: |-
  PostgreSQL clusters on hosts that you own, from one file
  ramd runs on every host and makes PostgreSQL match the spec of the cluster:
  replication, failover, backups and settings. ramctrl plans and applies
  changes.
# For the Git source: git, its SSH and HTTPS transports, and ssh-keygen, which verifies SSH signatures.
depends:
  - git
  - openssh-client
  - ca-certificates
recommends:
  - postgresql
  - logrotate
suggests:
  - pgbouncer # for clusters with poolers; Debian's package starts a PgBouncer that other clusters do not need
  - gnupg # for commits with OpenPGP signatures
scripts:
  postinstall: cmd/packages/postinstall.sh
  preremove: cmd/packages/preremove.sh
  postremove: cmd/packages/postremove.sh
contents:
  - { src: "bin/packages/programs/ramd", dst: /usr/bin/ramd }
  - { src: "bin/packages/programs/ramctrl", dst: /usr/bin/ramctrl }
  - { src: "cmd/packages/ramd@.service", dst: "/usr/lib/systemd/system/ramd@.service" }
  - { dst: /etc/ram, type: dir, file_info: { mode: 0755 } }
  - { src: "bin/packages/man/*.1.gz", dst: /usr/share/man/man1/ }
  - { src: "bin/packages/completions/ramctrl", dst: /usr/share/bash-completion/completions/ramctrl }
  - { src: "bin/packages/completions/ramd", dst: /usr/share/bash-completion/completions/ramd }
  - { src: "bin/packages/completions/_ramctrl", dst: /usr/share/zsh/vendor-completions/_ramctrl, packager: deb }
  - { src: "bin/packages/completions/_ramd", dst: /usr/share/zsh/vendor-completions/_ramd, packager: deb }
  - { src: "bin/packages/completions/_ramctrl", dst: /usr/share/zsh/site-functions/_ramctrl, packager: rpm }
  - { src: "bin/packages/completions/_ramd", dst: /usr/share/zsh/site-functions/_ramd, packager: rpm }
  - { src: "bin/packages/completions/ramctrl.fish", dst: /usr/share/fish/vendor_completions.d/ramctrl.fish }
  - { src: "bin/packages/completions/ramd.fish", dst: /usr/share/fish/vendor_completions.d/ramd.fish }
  - { src: examples/production.hcl, dst: /usr/share/doc/ram/examples/production.hcl }
  - { src: examples/quickstart.hcl, dst: /usr/share/doc/ram/examples/quickstart.hcl }
  - { src: CHANGELOG.md, dst: /usr/share/doc/ram/CHANGELOG.md }
  - { src: cmd/packages/copyright, dst: /usr/share/doc/ram/copyright }
  - { src: cmd/packages/logrotate.conf, dst: /etc/logrotate.d/ram, type: config|noreplace }
  # Up to version 17, PostgreSQL searches for extensions only in its own directory.
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/13/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/14/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/15/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/16/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/17/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/18/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/postgresql/19/extension/, packager: deb }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-13/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-14/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-15/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-16/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-17/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-18/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/pgsql-19/share/extension/, packager: rpm }
  - { src: "pg/pgraft/pgraft*", dst: /usr/share/pgsql/extension/, packager: rpm }
  # By default, Debian creates a cluster on port 5432 whenever a version of PostgreSQL is installed.
  - { src: cmd/packages/createcluster.conf, dst: /etc/postgresql-common/createcluster.d/ram.conf, type: config, packager: deb }
  - { src: cmd/packages/needrestart.conf, dst: /etc/needrestart/conf.d/ram.conf, type: config, packager: deb }
overrides:
  rpm:
    depends:
      - git-core
      - openssh-clients
      - ca-certificates
    suggests:
      - pgbouncer
      - gnupg2
    recommends:
      - postgresql-server
      - logrotate
