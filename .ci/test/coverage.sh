#!/bin/bash
# Usage: coverage.sh count AREA... | report
#
#   count   runs areas of make test-integration with coverage, including their nightly tests; it fails if a test fails
#   report  writes testscripts/coverage.md; it fails if a destructive statement was not reached
#
# The counts of all runs on a machine add up, for each source file until it changes. make coverage runs this script, and
# passes PKG and RUN on. See testscripts/README.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly module=github.com/ramhq/ram
readonly counters=$module/testscripts/harness/coverage/counters
readonly programs=(./cmd/ramd ./cmd/ramctrl)

# shellcheck disable=SC2016 # go list expands the template
readonly sources='{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.ImportPath}}/{{.}}{{"\n"}}{{end}}{{end}}'
checksums=$(go list -deps -f "$sources" "${programs[@]}" | sed "s|^$module/||" | xargs sha256sum)
# PostgreSQL's user runs ramd too, and may be unable to enter the checkout. Each version of the code has a directory.
readonly top=/var/tmp/ram-coverage
dir=$top/$(sha256sum <<<"$checksums" | cut -c1-12)
readonly instrument='-covermode=atomic -coverpkg=./cmd/...,./pg/...,./raftstore/...,./reconcile/...,./spec/...'

mkdir -m 755 "$top" 2>/dev/null || [[ -O $top && ! -L $top ]] || {
  echo "coverage: $top belongs to another user; remove it" >&2
  exit 1
}
install -d -m 777 "$dir/counters"
echo "$checksums" >"$dir/checksums"

# in_programs AREA: measures ramd and ramctrl while they run as processes.
in_programs() {
  # shellcheck disable=SC2086 # word splitting is intended
  go build $instrument -tags coverage -ldflags "-w -X $counters.dir=$dir/counters" -o "$dir/programs/" "${programs[@]}" &&
    go build -o "$dir/programs/" ./testscripts/harness/cluster/initdb &&
    RAM_TEST_PROGRAMS=$dir/programs make test-integration AREA="$1"
}

# in_tests AREA: measures the code that the tests call.
in_tests() {
  RAM_TEST_WITHOUT_RACE=1 make test-integration AREA="$1" FLAGS="$instrument -coverprofile=$(mktemp "$dir/XXXXXX.tests")"
}

count() {
  local area failed=0
  export RAM_TEST_NIGHTLY=${RAM_TEST_NIGHTLY:-1}
  for area in "$@"; do
    case $area in
    clusters | faults) in_programs "$area" || failed=1 ;;
    packages | sim | stores) in_tests "$area" || failed=1 ;;
    *) continue ;; # the others repeat tests of these, with other builds
    esac
    echo "$area" >>"$dir/areas"
  done
  echo "coverage: the counts are in $dir"
  return $failed
}

# merge PROFILE... prints one profile with the counts of the source files that have not changed since.
merge() {
  local profile
  echo 'mode: atomic'
  for profile in "$@"; do
    grep -Fxf "$dir/checksums" "${profile%/*}/checksums" |
      awk -F '  |:' -v module="$module" 'NR == FNR { same[module "/" $2]; next } $1 in same' - "$profile"
  done
}

report() {
  local run
  shopt -s nullglob
  for run in "$top"/*/; do go tool covdata textfmt -i "$run/counters" -o "$run/clusters"; done
  # Without this profile, the page would omit the files that have changed.
  if [[ ! -s $dir/clusters ]]; then
    echo 'coverage: no cluster test has run on this code; run make coverage AREA=clusters' >&2
    return 1
  fi
  echo 'coverage: writing testscripts/coverage.md'
  merge "$top"/*/clusters >"$top/clusters"
  merge "$top"/*/*.tests >"$top/tests"
  go run ./testscripts/harness/coverage -areas "$(sort -u "$top"/*/areas | xargs | sed 's/ /, /g')" \
    -clusters "$top/clusters" "$top/tests" >testscripts/coverage.md
}

case ${1:-} in
count | report) "$@" ;;
*)
  echo 'usage: coverage.sh count AREA... | report' >&2
  exit 2
  ;;
esac
