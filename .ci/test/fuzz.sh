#!/bin/bash
# Usage: PKG=PATTERNS fuzz.sh FLAG...
#
# Runs each fuzz target of the packages for a minute. The flags are for go test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly flags=("$@")
log=$(mktemp)
trap 'rm -f "$log"' EXIT

# fuzz_once DIRECTORY TARGET
fuzz_once() { go test "$1" -run '^$' -fuzz "^$2\$" -fuzztime 1m -fuzzminimizetime 1s "${flags[@]}" | tee "$log"; }

# Go 1.26 sometimes reports the end of -fuzztime as a failure (https://go.dev/issue/75804). That target runs again.
fuzz() { fuzz_once "$@" || { grep -qx '    context deadline exceeded' "$log" && fuzz_once "$@"; }; }

# shellcheck disable=SC2086 # word splitting is intended
dirs=$(go list -f '{{.Dir}}' $PKG)
count=0 failed=
for dir in $dirs; do
  # shellcheck disable=SC2013 # each line is one word
  for target in $(grep -shoP '^func \KFuzz\w+' "$dir"/*_test.go); do
    echo "fuzz: $target in $dir"
    count=$((count + 1))
    fuzz "$dir" "$target" || failed+=" $target"
  done
done
if ((count == 0)); then
  echo 'fuzz: the packages have no fuzz target; change PKG' >&2
  exit 1
fi
if [[ $failed ]]; then
  echo "fuzz: failed:$failed" >&2
  exit 1
fi
