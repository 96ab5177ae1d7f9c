#!/bin/bash
# Usage: stable.sh check | freeze
#
# check fails if the working tree breaks a promise of the latest release, which .ci/released records: its OpenAPI
# document, and its names of metrics, codes and states. freeze records the working tree there. See
# examples/guides/stability.md.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export LC_ALL=C

readonly document=cmd/internal/server/httpapi/openapi.json released=.ci/released

# values LABEL PATTERN PATH... prints LABEL with each Go string that follows PATTERN.
values() {
  grep -rhoP --include='*.go' --exclude='*_test.go' "$2"'[^"]+(?=")' "${@:3}" | sed "s/^/$1 /"
}

names() {
  values metric '"\K(?=ramd_)' cmd/internal/server/metrics cmd/internal/ramd/daemon/metrics.go
  values code '\bCode += "\K' reconcile/state cmd/internal/ctl/cli
  values role '\bRole += "\K' reconcile/state
  values node-state '\bNodeState += "\K' reconcile/monitor/status
  values condition '\bConditionCode += "\K' reconcile cmd
  values condition '\b[cC]ode: +"\K' reconcile/monitor/health
  values event '\b(EventKind|Severity|Topic) += "\K' reconcile/state
  values operation '\b(OperationKind|JobKind) += "\K' reconcile
  values run-state '\bRunState += "\K' reconcile/state
  values source-state '\bState += "\K' reconcile/source/gitsync
  values outcome '\bOutcome += "\K' reconcile/state cmd/internal/render
  values outcome '^\t[A-Z]\w+ += "\K' cmd/internal/ctl/follow/poll.go
}

case ${1:-} in
check)
  # oasdiff has its own module file, because it needs a version of the YAML library that actionlint cannot use.
  # By default, it permits the removal of an optional field from a response.
  go run -modfile=.ci/check/oasdiff.mod github.com/oasdiff/oasdiff breaking --flatten-allof --fail-on WARN \
    --severity-levels <(echo 'response-optional-property-removed err') "$released/openapi.json" "$document" || {
    echo 'the API is incompatible with the latest release: restore what has changed, and add a new route or field' >&2
    exit 1
  }
  current=$(names | sort -u)
  missing=$(comm -23 "$released/names.txt" - <<<"$current")
  if [[ $missing ]]; then
    printf 'these names of the latest release are missing; restore them:\n%s\n' "$missing" >&2
    exit 1
  fi
  ;;
freeze)
  cp "$document" "$released/openapi.json"
  names | sort -u >"$released/names.txt"
  ;;
*)
  echo 'usage: stable.sh check | freeze' >&2
  exit 2
  ;;
esac
