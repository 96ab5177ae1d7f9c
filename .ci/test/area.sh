#!/bin/bash
# Usage: PKG=PATTERNS RUN=REGEXP area.sh AREA FLAG...
#
# Runs make test, which is the area "test", or one area of make test-integration. The flags are for go test.
# packages.sh selects the packages, and testscripts/README.md describes the areas.
# shellcheck disable=SC2086 # lists of packages are split into words
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
shopt -s inherit_errexit
source .ci/test/packages.sh

readonly area=$1 flags=("${@:2}")

# RAM_CI_RECORD is a file in which make test notes the tests that it has skipped or abridged, so that make
# test-integration can omit the others. It describes a run of all tests, and a nightly run does more in some of them.
record=${RAM_CI_RECORD:-}
if [[ ${RAM_TEST_NIGHTLY:-} || ${RUN:-.} != . ]]; then record=; fi

# The cloud SDKs are a third of the code that the race detector compiles, and these tests hardly run them.
race_flags=(-race)
for sdk in github.com/{aws,Azure,AzureAD} cloud.google.com google.golang.org go.opentelemetry.io; do
  race_flags+=("-gcflags=$sdk/...=-N -l -dwarf=false")
done

runtests() { .ci/test/runtests.sh "$area" "$@"; }

# use_other_versions lets the tests find several major versions of PostgreSQL.
use_other_versions() {
  RAM_TEST_BINDIRS=$(.ci/install/postgres.sh)
  export RAM_TEST_BINDIRS
}

area_test() {
  packages=$(short_packages)
  runtests -record "$record" -- -short "${flags[@]}" -run "$RUN" $packages
}

# All packages run at once and share four slots for clusters, so the timeout of each must cover the whole area. With
# -parallel 6, the last package still fills the slots while two of its tests run without one.
area_clusters() {
  packages=$(cluster_packages)
  if [[ ! $packages ]]; then
    echo 'test-integration: PKG has no cluster tests; set AREA' >&2
    exit 1
  fi
  use_other_versions
  runtests -strict -tests -- -skip '^TestMainPath' "${flags[@]}" -p "$(wc -w <<<"$packages")" -parallel 6 \
    -run "$RUN" $packages
}

# The record lacks the postponed packages. They run separately, or all packages would repeat their short tests.
area_packages() {
  local failed=0
  packages=$(plain_packages)
  use_other_versions
  unrecorded=$(go list "${postponed[@]}")
  recorded=$(without "$unrecorded" <<<"$packages")
  unrecorded=$(without "$recorded" <<<"$packages")
  if [[ ! $record ]]; then recorded=$packages unrecorded=; fi
  for packages in "$recorded" "$unrecorded"; do
    [[ ! $packages ]] || runtests -strict -after "$record" -- "${flags[@]}" -run "$RUN" -- $packages || failed=1
  done
  return "$failed"
}

area_race() {
  packages=$(race_packages)
  use_other_versions
  export CGO_ENABLED=1
  runtests -strict -- "${race_flags[@]}" "${flags[@]}" -run "$RUN" $packages
  go test -tags libzstd "${flags[@]}" -run "$RUN" ./pg/backup/zstdenc
}

area_sim() {
  packages=$(sim_packages)
  runtests -strict -after "$record" -- "${flags[@]}" -run "$RUN" -- $packages
}

area_stores() {
  PATH=$(.ci/install/stores.sh)
  runtests -strict -tests -- "${flags[@]}" -parallel 6 -run "$RUN" ./testscripts/stores
}

area_faults() {
  use_other_versions
  runtests -strict -tests -- "${flags[@]}" -run "$RUN" ./testscripts/faults
}

area_versions() {
  if [[ $RUN != . ]]; then
    .ci/test/versions.sh
    return
  fi
  RUN='' .ci/test/versions.sh
  # Each commit tests the oldest and the newest version. These lie between them.
  [[ ${RAM_TEST_NIGHTLY:-} ]] || return 0
  # No release of Debian has PostgreSQL 14, which pgx no longer tests.
  postgres=$(.ci/install/postgres.sh 14.23)
  [[ ! $postgres ]] || RAM_TEST_BINDIR=$postgres runtests -strict -tests -- "${flags[@]}" \
    -run '^(TestOneVersion|TestOpenEqualsRestore|TestBackupEqualsBaseBackup)$' \
    ./testscripts/interfaces ./testscripts/opening ./pg/backup/take
  .ci/test/internals.sh
}

# area_caches only fills caches, in the order in which the areas need them. It ignores failures, because an area builds
# whatever is still missing.
area_caches() {
  set +e
  export GOGC=400
  # The first line is a comment, and TestRollingUpgrade needs the older releases only nightly.
  for release in $(sed -n 2,3p .ci/released/tag); do
    checkout=$(mktemp -d) || continue
    git -c safe.directory='*' --git-dir=.git archive "$release" | tar -x -C "$checkout" &&
      go -C "$checkout" build ./cmd/ramd ./cmd/ramctrl
    rm -rf "$checkout"
  done
  go test -count=1 -vet=off -timeout 0 ./testscripts/harness/s3server
  .ci/install/stores.sh >/dev/null
  packages=$(race_packages)
  CGO_ENABLED=1 go list -export -test "${race_flags[@]}" $packages >/dev/null
  return 0
}

"area_$area"
