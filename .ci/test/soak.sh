#!/bin/bash
# Usage: soak.sh FLAG...
#
# Runs TestSoak with the flags. See testscripts/faults/README.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

RAM_TEST_BINDIRS=$(.ci/install/postgres.sh)
export RAM_TEST_BINDIRS
.ci/test/runtests.sh soak -strict -verbose -- -count=1 -vet=off -timeout 0 -run '^TestSoak$' ./testscripts/faults "$@"
