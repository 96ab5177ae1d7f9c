#!/bin/bash
# Usage: coverage.sh count AREA... | report
#
#   count   runs areas of make test-integration with coverage, including their nightly tests; it fails if a test fails
#   report  writes testscripts/coverage.md; it fails if a destructive statement was not reached
#
# The counts of all runs on a machine add up until the code of the programs changes. make coverage runs this script, and
# passes PKG and RUN on. See testscripts/README.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly counters=github.com/ramhq/ram/testscripts/harness/coverage/counters
readonly programs=(./cmd/ramd ./cmd/ramctrl)

# shellcheck disable=SC2016 # go list expands the template
readonly sources='{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}'
digest=$(go list -deps -f "$sources" "${programs[@]}" | xargs cat | sha256sum | cut -c1-12)
# PostgreSQL's user runs ramd too, and may be unable to enter the checkout.
dir=/var/tmp/ram-coverage-$digest
readonly instrument='-covermode=atomic -coverpkg=./cmd/...,./pg/...,./raftstore/...,./reconcile/...,./spec/...'

mkdir -m 755 "$dir" 2>/dev/null || [[ -O $dir && ! -L $dir ]] || {
  echo "coverage: $dir belongs to another user; remove it" >&2
  exit 1
}
install -d -m 777 "$dir/counters"

# in_programs AREA: measures ramd and ramctrl while they run as processes.
in_programs() {
  # shellcheck disable=SC2086 # word splitting is intended
  go build $instrument -tags coverage -ldflags "-w -X $counters.dir=$dir/counters" -o "$dir/programs/" "${programs[@]}" &&
    go build -o "$dir/programs/" ./testscripts/harness/cluster/initdb &&
    RAM_TEST_PROGRAMS=$dir/programs make test-integration AREA="$1"
}

# in_tests AREA: measures the code that the tests call.
in_tests() {
  make test-integration AREA="$1" RACE= FLAGS="$instrument -coverprofile=$(mktemp "$dir/XXXXXX.tests")"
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

report() {
  go tool covdata textfmt -i "$dir/counters" -o "$dir/clusters"
  if [[ ! -s $dir/clusters ]]; then
    echo 'coverage: the page needs the area clusters too; run make coverage AREA=clusters' >&2
    return 1
  fi
  shopt -s nullglob
  echo 'coverage: writing testscripts/coverage.md'
  go run ./testscripts/harness/coverage -areas "$(sort -u "$dir/areas" | xargs | sed 's/ /, /g')" \
    -clusters "$dir/clusters" "$dir"/*.tests >testscripts/coverage.md
}

case ${1:-} in
count | report) "$@" ;;
*)
  echo 'usage: coverage.sh count AREA... | report' >&2
  exit 2
  ;;
esac
