#!/bin/bash
# Usage: compare.sh LDFLAGS FLAG...
#
# Builds ram as a release does, installs its peers, and runs TestCompare with the flags. See testscripts/compare.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

.ci/install/prerequisites.sh --compare
.ci/build/go-libzstd.sh build -ldflags "$1" -o bin/ ./cmd/ramd ./cmd/ramctrl
PATH=$(.ci/install/peers.sh):$PATH
RAM_TEST_BINDIRS=$(.ci/install/postgres.sh || true)
# The data is on disk, unlike that of the tests, because fsync is part of the measurements.
export RAM_TEST_BINDIRS RAM_TEST_PROGRAMS=$PWD/bin TMPDIR=${TMPDIR:-/var/tmp}
.ci/test/runtests.sh compare -strict -verbose -- -count=1 -vet=off -timeout 0 -run '^TestCompare$' \
  ./testscripts/compare -args "${@:2}"
