# The packages, archives and images of ram. Run it with "make packages" or "make release", which generate bin/manuals
# and set the environment variables. GoReleaser's own commit data is empty in a checkout without a remote.
version: 2
project_name: ram
dist: bin/packages

# Each architecture has its own builds, because only a whole build can be skipped.
builds:
  - &amd64
    id: ramd-amd64
    main: ./cmd/ramd
    binary: ramd
    tool: .ci/build/go-libzstd.sh
    targets: [linux_amd64]
    skip: '{{ not (contains .Env.ARCHITECTURES "amd64") }}'
    ldflags: ["{{ .Env.RAM_LDFLAGS }}"]
  - { <<: *amd64, id: ramctrl-amd64, main: ./cmd/ramctrl, binary: ramctrl }
  - &arm64
    <<: *amd64
    id: ramd-arm64
    targets: [linux_arm64]
    skip: '{{ not (contains .Env.ARCHITECTURES "arm64") }}'
  - { <<: *arm64, id: ramctrl-arm64, main: ./cmd/ramctrl, binary: ramctrl }
  # ramd needs Linux.
  - id: ramctrl-macos
    main: ./cmd/ramctrl
    binary: ramctrl
    targets: [darwin_amd64, darwin_arm64]
    skip: '{{ not (contains .Env.ARCHITECTURES "macos") }}'
    ldflags: ["{{ .Env.RAM_LDFLAGS }}"]

snapshot:
  version_template: "{{ .Env.PACKAGE_VERSION }}"

nfpms:
  - formats: [deb, rpm]
    # The conventional name of a pre-release has a "~". GitHub would rename the file, and its checksum would not apply.
    file_name_template: "{{ .PackageName }}_{{ .Version }}_{{ .Arch }}"
    mtime: "{{ .Env.DATE }}"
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
    dependencies:
      - git
      - openssh-client
      - ca-certificates
    recommends:
      - postgresql
      - logrotate
      - fuse3 # for opening a backup without root
    suggests:
      - pgbouncer # for clusters with poolers; Debian's package starts a PgBouncer that other clusters do not need
      - gnupg # for commits with OpenPGP signatures
    scripts:
      postinstall: cmd/packages/postinstall.sh
      preremove: cmd/packages/preremove.sh
      postremove: cmd/packages/postremove.sh
    contents:
      - { src: "cmd/packages/ramd@.service", dst: "/usr/lib/systemd/system/ramd@.service" }
      - { src: cmd/packages/endpoint.conf, dst: /usr/share/ram/endpoint.conf }
      - { dst: /etc/ram, type: dir, file_info: { mode: 0755 } }
      - { src: "bin/manuals/man/*.1.gz", dst: /usr/share/man/man1/ }
      - { src: "bin/manuals/completions/ramctrl", dst: /usr/share/bash-completion/completions/ramctrl }
      - { src: "bin/manuals/completions/ramd", dst: /usr/share/bash-completion/completions/ramd }
      - { src: "bin/manuals/completions/_ramctrl", dst: /usr/share/zsh/vendor-completions/_ramctrl, packager: deb }
      - { src: "bin/manuals/completions/_ramd", dst: /usr/share/zsh/vendor-completions/_ramd, packager: deb }
      - { src: "bin/manuals/completions/_ramctrl", dst: /usr/share/zsh/site-functions/_ramctrl, packager: rpm }
      - { src: "bin/manuals/completions/_ramd", dst: /usr/share/zsh/site-functions/_ramd, packager: rpm }
      - { src: "bin/manuals/completions/ramctrl.fish", dst: /usr/share/fish/vendor_completions.d/ramctrl.fish }
      - { src: "bin/manuals/completions/ramd.fish", dst: /usr/share/fish/vendor_completions.d/ramd.fish }
      - { src: examples/production.hcl, dst: /usr/share/doc/ram/examples/production.hcl }
      - { src: examples/quickstart.hcl, dst: /usr/share/doc/ram/examples/quickstart.hcl }
      - { src: CHANGELOG.md, dst: /usr/share/doc/ram/CHANGELOG.md }
      - { src: cmd/packages/copyright, dst: /usr/share/doc/ram/copyright }
      - { src: bin/manuals/NOTICE, dst: /usr/share/doc/ram/NOTICE }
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
      # By default, Debian creates a cluster on port 5432 whenever a version of PostgreSQL is installed. This is not a
      # conffile, which dpkg would put in place only after it has configured a PostgreSQL from the same apt command.
      - { src: cmd/packages/createcluster.conf, dst: /etc/postgresql-common/createcluster.d/ram.conf, packager: deb }
      - { src: cmd/packages/needrestart.conf, dst: /etc/needrestart/conf.d/ram.conf, type: config, packager: deb }
    overrides:
      rpm:
        dependencies:
          - git-core
          - openssh-clients
          - ca-certificates
        suggests:
          - pgbouncer
          - gnupg2
        recommends:
          - postgresql-server
          - logrotate
          - fuse3

archives:
  - ids: [ramd-amd64, ramctrl-amd64, ramd-arm64, ramctrl-arm64]
    builds_info: &reproducible { owner: root, group: root, mtime: "{{ .Env.DATE }}" }
    files:
      - { src: LICENSE, info: *reproducible }
      - { src: bin/manuals/NOTICE, strip_parent: true, info: *reproducible }
      - { src: CHANGELOG.md, info: *reproducible }
      - { src: "cmd/packages/ramd@.service", strip_parent: true, info: *reproducible }
      - { src: "bin/manuals/man/*", dst: man, info: *reproducible }
      - { src: "bin/manuals/completions/*", dst: completions, info: *reproducible }
  - id: macos
    ids: [ramctrl-macos]
    name_template: "ramctrl_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    builds_info: *reproducible
    files:
      - { src: LICENSE, info: *reproducible }
      - { src: CHANGELOG.md, info: *reproducible }
      - { src: "bin/manuals/man/ramctrl*", dst: man, info: *reproducible }
      - { src: "bin/manuals/completions/*ramctrl*", dst: completions, info: *reproducible }

# Syft lists the modules in the binaries of each archive, in the SPDX format. The packages have the same binaries.
sboms:
  - artifacts: archive

checksum:
  name_template: checksums.txt

# There is no signing key to keep: Sigstore certifies that the release workflow of this tag made the signature.
signs:
  - artifacts: checksum
    cmd: cosign
    signature: "${artifact}.sigstore.json"
    args: [sign-blob, --yes, "--bundle=${signature}", "${artifact}"]

# The image is that of the Docker example. The binaries in the build context replace its stage "build".
dockers:
  - &image
    goarch: amd64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-amd64"]
    use: buildx
    dockerfile: examples/docker/Dockerfile
    extra_files: [pg/pgraft]
    build_flag_templates: [--platform=linux/amd64, --target=node, --build-context=build=., --provenance=false]
  - <<: *image
    goarch: arm64
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-arm64"]
    build_flag_templates: [--platform=linux/arm64, --target=node, --build-context=build=., --provenance=false]

docker_manifests:
  - name_template: "{{ .Env.IMAGE }}:{{ .Version }}"
    image_templates: ["{{ .Env.IMAGE }}:{{ .Version }}-amd64", "{{ .Env.IMAGE }}:{{ .Version }}-arm64"]

changelog:
  disable: true

release:
  prerelease: auto
  header: See the [changelog](https://github.com/ramhq/ram/blob/{{ .Tag }}/CHANGELOG.md).
