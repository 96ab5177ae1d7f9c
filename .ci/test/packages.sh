# shellcheck shell=bash disable=SC2086 # word splitting is intended
# Sourced by area.sh. Each function prints the packages that one area tests, given the patterns in PKG.

# These packages have no goroutines, and so do not need the race detector.
readonly pure=(
  ./reconcile/planner ./reconcile/backups ./reconcile/failover ./reconcile/sim ./reconcile/state
  ./reconcile/monitor/status
)

# These suites have their own targets.
readonly elsewhere=(./testscripts/architecture ./testscripts/faults ./testscripts/stores)

# make test leaves these packages to the area packages. The first group would compile large libraries that nothing else
# needs: chromedp, kin-openapi, a renderer of manuals, and go/types. With -short, the second group skips every test.
readonly postponed=(
  ./cmd/internal/server/page ./cmd/internal/server/httpapi/conformance ./testscripts/openapi ./cmd/packages
  ./testscripts/harness/coverage

  ./cmd/internal/node/basebackup ./cmd/internal/node/slotcopy ./pg/instance/derived ./pg/instance/extension
  ./testscripts/harness/s3server
)

# The goroutines of these packages share the most state.
readonly concurrent=(
  ./raftstore ./reconcile/agent ./reconcile/leader ./pg/guard ./pg/walstore ./pg/backup/wal
  ./cmd/internal/base/transport ./cmd/internal/cluster/... ./cmd/internal/ramd/...
)

# without LINES copies its input, except for those lines.
without() { grep -vxF -e "$1" || (($? == 1)); }

# short_packages is for make test. It omits the suites that make check and make test-integration run in full, because
# with -short most of them would be compiled and linked only to skip their tests.
short_packages() {
  local later
  if [[ " $PKG " != *' ./... '* ]]; then
    echo $PKG
    return
  fi
  later=$(go list "${elsewhere[@]}" "${postponed[@]}" && cluster_packages)
  echo ./testscripts/stories # they take longest, so they start first
  go list -e ./... | without "$later"
}

# cluster_packages prints the packages whose tests import the harness of clusters, unless they have their own area.
cluster_packages() {
  local pattern patterns=() harness=github.com/ramhq/ram/testscripts/harness/cluster
  for pattern in $PKG; do patterns+=("${pattern/#.\/..././testscripts/...}"); done
  go list -f "{{range .TestImports}}{{if eq . \"$harness\"}}{{\$.ImportPath}}{{end}}{{end}}" "${patterns[@]}" |
    sed -E '/\/(faults|stores)$/d'
}

sim_packages() { go list "${pure[@]}"; }

# remaining_packages prints the packages that the areas race and packages divide between them.
remaining_packages() {
  local others
  others=$(cluster_packages && go list "${pure[@]}" "${elsewhere[@]}")
  go list $PKG | without "$others"
}

# The race detector makes compression and checksums several times slower. Each commit therefore uses it only for the
# concurrent packages. The release check uses it for all, and so does a run with PKG.
race_packages() {
  if [[ ${RAM_TEST_NIGHTLY:-} || $PKG != ./... ]]; then
    remaining_packages
  else
    go list "${concurrent[@]}"
  fi
}

# plain_packages is for the area packages. coverage.sh omits the area race, and so sets RAM_TEST_WITHOUT_RACE.
plain_packages() {
  local raced=
  [[ ${RAM_TEST_WITHOUT_RACE:-} ]] || raced=$(race_packages)
  remaining_packages | without "$raced"
}
