#!/bin/bash
# Usage: select.sh share | features [BASE] | suites FEATURE...
#
# Chooses the nightly tests that make test-integration runs for the commit in the current directory.
#
#   share     prints the number of the commit in the history, or nothing outside a repository
#   features  prints the features in .ci/features whose files differ between BASE and the working tree
#   suites    prints the words in the names of those features' tests; "all" stands for every feature
set -euo pipefail

git() { command git -c safe.directory='*' "$@" 2>/dev/null; } # the checkout may belong to another user

table() { grep '^[a-z]' "$(dirname "${BASH_SOURCE[0]}")/features"; }

share() {
  local commit count
  commit=$(git rev-parse --verify HEAD) || return 0
  # A merged branch counts as one commit, because CI tests only the merge.
  count=$(git rev-list --count --first-parent HEAD)
  if ((count == 1)) || [[ $(git rev-parse --is-shallow-repository) == true ]]; then
    # Without the history, every commit would have the same count.
    count=$((16#${commit:0:8}))
  fi
  echo "$count"
}

# find_base [BASE] prints the commit at which the change under test begins: where it left BASE, or else the remote's main
# branch, or else its parent. A CI system may name a BASE that the checkout lacks, as after a forced push.
find_base() {
  local candidate base
  if [[ ${1:-} ]] && git merge-base "$1" HEAD; then return 0; fi
  for candidate in origin/main HEAD^; do
    base=$(git merge-base "$candidate" HEAD) || continue
    if [[ $base != "$(git rev-parse HEAD)" ]]; then
      echo "$base"
      return 0
    fi
  done
  return 1
}

features() {
  local base changed name paths
  if ! base=$(find_base "$@"); then
    echo 'select: the history has no earlier commit to compare with; set FEATURES to run the suites of features' >&2
    return 0
  fi
  changed=$(git diff --name-only --no-renames "$base" -- . ':!*.md')
  while read -r name paths _; do
    if grep -qF "${paths//,/$'\n'}" <<<"$changed"; then echo "$name"; fi
  done < <(table)
}

suites() {
  local feature words
  for feature in "$@"; do
    words=$(table | awk -v feature="$feature" 'feature == "all" || feature == $1 { print $3 }')
    if [[ ! $words ]]; then
      echo "select: .ci/features has no feature $feature" >&2
      exit 1
    fi
    echo "${words//,/$'\n'}"
  done | paste -sd' '
}

case ${1:-} in
share | features | suites) "$@" ;;
*)
  echo 'usage: select.sh share | features [BASE] | suites FEATURE...' >&2
  exit 2
  ;;
esac
