#!/bin/bash
# Runs the tests that pg/DESIGN.md names under "Dependencies on internals" on the given major versions of PostgreSQL.
# The default is version 16, which few other tests use. make release-check covers all.
#
# Only the tests below pg run, which need neither a cluster nor PgBouncer.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# conda-forge has these releases. Version 19 comes from Debian.
readonly releases=([13]=13.23 [14]=14.23 [16]=16.14 [17]=17.10 [18]=18.6)
if (($# == 0)); then set -- 16; fi

tests=$(sed -n '/^## Dependencies on internals/,/^## /p' pg/DESIGN.md | grep -oE 'Test[A-Z]\w+' | paste -sd'|')
mapfile -t packages < <(grep -rlE "^func ($tests)\(" pg | xargs dirname | sort -u)

run_on() {
  local dir others
  if [[ ! ${releases[$1]:-} ]]; then
    RUN="^($tests)\$" PACKAGES="${packages[*]}" .ci/test/versions.sh "$1"
    return
  fi
  dir=$(.ci/install/postgres.sh "${releases[$1]}") && others=$(.ci/install/postgres.sh) || return
  [[ $dir ]] || return 0 # postgres.sh has reported that micromamba is missing
  RAM_TEST_BINDIR=$dir RAM_TEST_BINDIRS=$dir:$others go run ./testscripts/harness/runtests -- \
    -count=1 -vet=off -run "^($tests)\$" "${packages[@]/#/./}"
}

failed=0
for version in "$@"; do
  echo "internals: PostgreSQL $version"
  run_on "$version" || failed=1
done
exit $failed
