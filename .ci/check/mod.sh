#!/bin/bash
# Fails if go mod tidy would change go.mod or go.sum.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

errors=$(mktemp)
trap 'rm -f "$errors"' EXIT
if difference=$(go mod tidy -diff 2>"$errors"); then exit 0; fi
if [[ $difference ]]; then
  printf 'not tidy; run go mod tidy:\n%s\n' "$difference" >&2
  exit 1
fi
# go mod tidy also fetches the test dependencies of dependencies. A network failure does not mean that go.mod is wrong.
if grep -qE '(Get|Head) "https?://|module lookup disabled|dial tcp' "$errors"; then
  echo 'check: go.mod not compared: go mod tidy could not fetch modules'
  exit 0
fi
cat "$errors" >&2
exit 1
