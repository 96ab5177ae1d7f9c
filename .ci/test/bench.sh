#!/bin/bash
# Usage: bench.sh ARGUMENT...
#
# Runs benchmarks, and writes their results to bin/bench.txt and their charts to bin/images. The arguments are for go
# test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

.ci/install/prerequisites.sh --integration || echo 'bench: only some benchmarks need these programs; continuing'
mkdir -p bin
RAM_TEST_BINDIRS=$(.ci/install/postgres.sh || true) go test -run '^$' "$@" | tee bin/bench.txt | awk -f .ci/test/bench.awk
go run ./testscripts/harness/plot -out bin/images bin/bench.txt
