#!/bin/bash
# Runs the tests of the stored formats for arm64, under QEMU's emulation of single programs. PostgreSQL is that of the
# machine, so the tests also read what another architecture has written. Arguments are further flags of go test.
#
# The tests are compiled as the packages are, and so use libzstd only if the packages from this machine would.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly packages=(
  ./cmd/internal/fixtures ./cmd/internal/cluster/statestore ./raftstore ./reconcile/state ./pg ./pg/walstore
  ./pg/backup ./pg/backup/blocks ./pg/backup/lazy ./pg/backup/restore ./pg/backup/take ./pg/backup/wal
  ./pg/backup/zstdenc
)

.ci/install/prerequisites.sh --integration
EMULATOR=$(.ci/install/qemu.sh)
EMULATED_PROGRAMS=$(mktemp -d)
export EMULATOR EMULATED_PROGRAMS
trap 'rm -rf "$EMULATED_PROGRAMS"' EXIT
chmod 755 "$EMULATED_PROGRAMS" # PostgreSQL runs as another user

GOARCH=arm64 .ci/build/go-libzstd.sh test -exec "$PWD/.ci/test/emulate.sh" -count=1 -vet=off -timeout 60m "$@" \
  "${packages[@]}"
