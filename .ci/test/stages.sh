#!/bin/bash
# Usage: stages.sh AREA...
#
# Runs the areas of make test-integration in stages. A failure of one does not hide those of the others. Three areas are
# stages of their own, and the others run two at a time:
#   - clusters, because four clusters keep two cores busy, and more work beside them stalls their processes for seconds
#   - versions, because ramd does not delete a tablespace while the host has a server whose files it cannot read
#   - faults, because a busy machine exceeds its timeouts
# The two that mostly wait come first, so that .ci/run can use their idle time to compile for the others.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

waiting=() clusters=() others=()
for area in "$@"; do
  case $area in
  versions | faults) waiting+=("integration-$area") ;;
  clusters) clusters+=("integration-$area") ;;
  *) others+=("integration-$area") ;;
  esac
done

failed=0
for stage in "${waiting[@]}" "${clusters[@]}" "${others[*]}"; do
  # shellcheck disable=SC2086 # the last stage has several targets
  [[ ! $stage ]] || "${MAKE:-make}" --keep-going --jobs 2 $stage || failed=1
done
exit $failed
