# The site that make docs builds. Paths in nav are relative to the root of the repository.
site_name: ram
site_description: PostgreSQL clusters on your own hosts, managed from Git
repo_url: https://github.com/ramhq/ram
edit_uri: ""

# MkDocs requires a docs_dir that does not contain site_dir. The hook replaces its files with those of the repository.
docs_dir: ../../examples
site_dir: ../../bin/docs
hooks: [mkdocs_hook.py]
use_directory_urls: false

theme:
  name: material
  font: false
  features: [navigation.tabs, search.highlight]

plugins: [search]

markdown_extensions:
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - { name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format "" }

nav:
  - Home: README.md
  - Guides:
      - examples/guides/README.md
      - examples/guides/handbook.md
      - examples/guides/on-call.md
      - examples/guides/guarantees.md
      - examples/guides/known-issues.md
      - examples/guides/tutorial.md
  - Optional features:
      - examples/guides/adopt.md
      - examples/guides/migration.md
      - examples/guides/applications.md
      - examples/guides/frameworks.md
      - examples/guides/pooling.md
      - examples/guides/workstations.md
      - examples/guides/web-interface.md
      - examples/guides/roles-and-databases.md
      - examples/guides/gitops.md
      - examples/guides/pull-requests.md
      - examples/guides/maintenance.md
      - examples/guides/backups.md
      - examples/guides/open.md
      - examples/guides/object-stores.md
      - examples/guides/large-databases.md
      - examples/guides/wal-disk.md
      - examples/guides/standbys.md
      - examples/guides/witness.md
      - examples/guides/zones.md
      - examples/guides/sites.md
      - examples/guides/slots.md
      - examples/guides/sql.md
      - examples/guides/release.md
  - Examples:
      - examples/README.md
      - examples/ansible/README.md
      - examples/gitops/README.md
      - examples/monitoring/README.md
      - examples/docker/README.md
  - Reference:
      - examples/guides/reference/spec.md
      - examples/guides/reference/commands.md
      - examples/guides/reference/conditions.md
      - examples/guides/reference/differences.md
      - examples/guides/reference/messages.md
      - examples/guides/reference/monitoring.md
      - examples/guides/reference/metrics.md
      - examples/guides/reference/failures.md
      - examples/guides/reference/hosts.md
      - examples/guides/reference/clients.md
      - examples/guides/reference/access.md
      - examples/guides/reference/adoptions.md
      - examples/guides/reference/changes.md
      - examples/guides/reference/upgrades.md
      - examples/guides/reference/backups.md
      - examples/guides/reference/manual-restore.md
      - examples/guides/reference/internals.md
      - examples/guides/reference/glossary.md
      - cmd/internal/api/README.md
      - pg/backup/README.md
      - examples/guides/stability.md
      - CHANGELOG.md
  - Background:
      - SECURITY.md
      - BENCHMARKS.md
      - examples/images/compare.md
      - findings/README.md
  - Development:
      - CONTRIBUTING.md
      - ARCHITECTURE.md
      - Checklists:
          - spec/CHECKLISTS.md
          - reconcile/CHECKLISTS.md
          - cmd/CHECKLISTS.md
      - Tests and releases:
          - testscripts/README.md
          - testscripts/coverage.md
          - testscripts/faults/README.md
          - testscripts/compare/README.md
          - testscripts/release/README.md
          - .ci/README.md
      - Decisions:
          - reconcile/DESIGN.md
          - reconcile/planner/DESIGN.md
          - reconcile/failover/DESIGN.md
          - reconcile/state/rejoin/DESIGN.md
          - reconcile/review/DESIGN.md
          - reconcile/backups/DESIGN.md
          - reconcile/operation/restore/DESIGN.md
          - reconcile/operation/adopt/DESIGN.md
          - reconcile/operation/majorupgrade/DESIGN.md
          - reconcile/operation/tlsrollout/DESIGN.md
          - reconcile/sim/DESIGN.md
      - Daemon:
          - cmd/DESIGN.md
          - cmd/internal/routing/endpoint/DESIGN.md
          - cmd/internal/routing/pooler/pgbouncer/DESIGN.md
          - raftstore/DESIGN.md
          - spec/DESIGN.md
      - PostgreSQL:
          - pg/DESIGN.md
          - pg/guard/DESIGN.md
          - pg/backup/DESIGN.md
          - pg/walstore/DESIGN.md
          - pg/instance/upgrade/DESIGN.md
          - pg/instance/hotset/DESIGN.md
