#!/bin/bash
# Usage: check.sh run [PART...] | repeat PART... | list | verify [REVISION]
#
# The gate of a release, for the repository in the current directory. See testscripts/release/README.md.
#
#   run     runs the parts that have no result yet; it fails unless all the selected ones have passed
#   repeat  discards the results of parts, and freezes HEAD if its code has changed
#   list    prints the names of the parts
#   verify  fails unless the revision, or else each pinned release, has a passing record for its code
#
# A PART may be a shell pattern. The record is the only state, and lines are only appended to it.
set -euf -o pipefail
shopt -s inherit_errexit

readonly logs=$PWD/bin/release-check # it also has the lock files

# 0.2.0 and 0.1.0 precede the gate.
readonly ungated=' 78efa3731139a6d589ea7c0ec6811fe7d1a39dd6 435d0496672b6869035aecefb04edaffa7507782 '

# These files report on a release, and so may change after the freeze. Other guides are code, because tests run them.
readonly pages='BENCHMARKS|CHANGELOG|README|SECURITY|examples/guides/known-issues|testscripts/coverage'
readonly reports="\.ci/released/checks/.*|($pages)\.md"

git() { command git -c safe.directory='*' "$@"; } # the checkout may belong to another user

say() { echo "release-check: $*"; }

fail() {
  say "$*" >&2
  exit 1
}

# load REVISION sets the variables that describe a revision: its commit, the digest of its code, the path of its record,
# and its parts. Unlike the commit, the digest survives a rebase.
load() {
  local version path table name list command
  commit=$(git rev-parse --verify --quiet "$1^{commit}") || fail "there is no commit $1; run git fetch --tags"
  code=$(git -c core.quotePath=true ls-tree -r "$commit" | grep -vP "\t($reports)\$" | git hash-object --stdin)
  version=$(git show "$commit:cmd/internal/base/buildinfo/buildinfo.go" | grep -oP '^\s*Version = "\K[^"]+')
  record=.ci/released/checks/${version%-dev}.txt
  # In 0.3.0, the name of the file is release-parts.
  path=$(git ls-tree -r --name-only "$commit" .ci | grep -x '\.ci/release[/-]parts') || fail "$1 has no .ci/release/parts"
  table=$(git show "$commit:$path" | grep '^[a-z]') || fail "$1 has no parts in $path"
  parts=()
  declare -gA properties=() commands=()
  while read -r name list command; do
    parts+=("$name")
    properties[$name]=$list
    commands[$name]=$command
  done <<<"$table"
}

# has PART PROPERTY
has() { [[ ,${properties[$1]}, == *,$2,* ]]; }

# recorded KEY prints the value in the record's last line with that key.
recorded() { awk -v key="$1" '$1 == key { value = $2 } END { print value }' "$record"; }

# result_of PART prints passed, failed, not-run or pending.
result_of() {
  awk -v part="$1" '
    $1 ~ /^(passed|failed|not-run)$/ && $2 == part { result = $1 }
    $1 == "repeat" && index($0 " ", " " part " ") { result = "" }
    END { print result ? result : "pending" }
  ' "$record"
}

# matching PATTERN... prints the parts that match, and fails if a pattern matches none.
matching() {
  local pattern part found
  for pattern in "$@"; do
    found=
    for part in "${parts[@]}"; do
      # shellcheck disable=SC2053 # it is a pattern
      [[ $part != $pattern ]] || found+=" $part"
    done
    [[ $found ]] || fail "there is no part $pattern; choose from: ${parts[*]}"
    echo "$found"
  done
}

# unmet_need PART prints why this machine cannot run the part, or nothing.
unmet_need() {
  local need
  for need in ${properties[$1]//,/ }; do
    case $need in
    root) ((EUID == 0)) || echo 'needs root' ;;
    arm64) [[ $(uname -m) == aarch64 ]] || echo 'needs an arm64 machine' ;;
    cgroups) grep -qE ' cgroup2? rw' /proc/mounts || echo 'needs writable control groups' ;;
    docker) docker info &>/dev/null || echo 'needs Docker' ;;
    micromamba) type -P "${MAMBA_EXE:-micromamba}" >/dev/null || echo 'needs micromamba' ;;
    vulndb) curl -fsm 30 -o /dev/null https://vuln.go.dev/index/db.json || echo 'needs the Go vulnerability database' ;;
    alone | always | idle | optional | -) ;;
    *) fail "the part $1 has the unknown property $need" ;;
    esac
  done
}

# freeze appends the loaded commit to the record.
freeze() { printf 'commit   %s %s\ncode     %s\n' "$commit" "$(date -u +%F)" "$code" >>"$record"; }

# note_versions records the versions of the machine's programs if they are new. The commit pins most other programs.
note_versions() {
  local packages line
  # shellcheck disable=SC2016 # dpkg-query expands the fields
  packages=$(dpkg-query -Wf '${Package} ${Version}\n' 'postgresql-[0-9][0-9]' pgbouncer 2>/dev/null | grep ' .' || true)
  line="versions $(go env GOVERSION), $(uname -srm), $(nproc) cores${packages:+, ${packages//$'\n'/, }}"
  [[ $(grep '^versions ' "$record" | tail -n1) == "$line" ]] || echo "$line" >>"$record"
}

# except PATTERN prints the packages whose import paths do not match. It is for the commands of parts.
except() { go list ./... | grep -vE "$1" | paste -sd' '; }

# when_idle COMMAND... runs a command with the lowest priority; see in_background in .ci/run. Ctrl-C does not reach its
# session, hence the trap.
when_idle() {
  setsid bash -c 'echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 "$@"' - "$@" &
  trap 'kill -- "-$!"; exit 130' INT TERM HUP
  wait "$!"
}

# execute PART DIRECTORY runs the command of a part in a checkout.
execute() (
  cd "$2" || exit
  exec </dev/null 6>&- 7>&- 8>&- # a process that it leaves behind must not hold a lock
  # The caller's variables could select fewer tests, or other programs.
  unset MAKEFLAGS MAKELEVEL MAKEOVERRIDES RUN PACKAGES "${!RAM_@}"
  export -f except
  local command=(env seed="$seed" RAM_TEST_NIGHTLY=all bash -eux -o pipefail -c "${commands[$1]}")
  if has "$1" idle; then when_idle "${command[@]}"; else "${command[@]}"; fi
)

# run_part PART runs a part in a new checkout of the frozen commit, and records its result. An interrupted part has none.
run_part() {
  local part=$1 result=passed started=$SECONDS seeds=''
  checkout=$(mktemp -d "${TMPDIR:-/var/tmp}/ram-check.XXXXXX")
  chmod 755 "$checkout" # PostgreSQL runs as another user
  locked git worktree add --quiet --detach "$checkout" "$commit"
  say "running $part"
  execute "$part" "$checkout" 2>&1 | tee "$logs/$part.log" || result=failed
  [[ ${commands[$part]} != *SEED=* ]] || seeds=$(grep -m1 -oE ' SEED=[0-9]+' "$logs/$part.log" || true)
  locked note_versions
  printf '%-8s %-16s %5d s%s\n' "$result" "$part" $((SECONDS - started)) "$seeds" >>"$record"
  if [[ $result == failed ]]; then
    say "$part has failed; see $logs/$part.log, and the files in $checkout"
    checkout=
  fi
  remove_checkout
}

remove_checkout() {
  [[ ! ${checkout:-} ]] || locked git worktree remove --force "$checkout"
  checkout=
}

# locked COMMAND... runs a short command, in one invocation at a time. Only a subshell holds the lock, because the trap
# that removes the checkout needs that lock too, and an interruption can run it here.
locked() (
  exec 9>"$logs/short.lock"
  flock 9
  "$@"
)

# attempt PART runs a part, unless it has run, another invocation is running it, or the machine lacks its needs.
attempt() {
  local part=$1 result reason
  flock --nonblock 7 || return 0
  result=$(result_of "$part")
  [[ $result == pending || $result == not-run ]] || return 0
  reason=$(unmet_need "$part")
  if [[ $reason ]]; then
    [[ $result == not-run ]] || printf 'not-run  %-16s %s\n' "$part" "${reason//$'\n'/, }" >>"$record"
    return 0
  fi
  if has "$part" alone; then
    flock --exclusive 8
  elif ! has "$part" idle; then
    flock --shared 8
  fi
  run_part "$part"
} 7>"$logs/part-$1.lock" 8>"$logs/machine.lock"

# judge PART... prints the parts by result, and fails if one of them prevents the release.
judge() {
  local part result status=0
  local -A by_result=()
  for part in "$@"; do
    result=$(result_of "$part")
    by_result[$result]+=" $part"
    case $result in
    passed) ;;
    not-run) has "$part" optional || status=1 ;;
    *) status=1 ;;
    esac
  done
  for result in passed not-run pending failed; do
    [[ ! ${by_result[$result]:-} ]] || say "${result/-/ }:${by_result[$result]}"
  done
  return $status
}

begin_record() {
  [[ ! -e $record ]] || return 0
  echo "seed     $((RANDOM * 1000 + RANDOM % 1000))" >"$record"
  freeze
}

run() {
  local selected part
  load HEAD
  selected=$(matching "${@:-*}")
  mkdir -p "$logs" "${record%/*}"
  exec 6>"$logs/freeze.lock"
  flock --shared 6
  locked begin_record
  [[ $(recorded code) == "$code" ]] || fail "the code has changed since the frozen commit $(recorded commit);" \
    "name the parts that the change can affect in REPEAT, or delete $record to begin again"
  # If a rebase has replaced the frozen commit, HEAD has the same code.
  commit=$(git rev-parse --verify --quiet "$(recorded commit)^{commit}" || echo "$commit")
  seed=$(recorded seed)
  say "checking commit $commit, without uncommitted changes; the record is $record"
  trap remove_checkout EXIT
  trap 'exit 130' INT TERM HUP
  for part in $selected; do attempt "$part"; done
  for part in $selected; do flock "$logs/part-$part.lock" true; done # another invocation may be running it
  # shellcheck disable=SC2086 # word splitting is intended
  judge $selected || fail 'not all parts have passed; a failed part runs again only with REPEAT'
  if judge "${parts[@]}" >/dev/null; then say "the record is complete; commit it with: git add --force $record"; fi
}

repeat() {
  local selected part
  load HEAD
  selected=$(matching "$@")
  [[ -e $record ]] || fail "there is no record $record; omit REPEAT"
  mkdir -p "$logs"
  exec 6>"$logs/freeze.lock"
  flock --nonblock 6 || fail 'another invocation is running; wait for it, or interrupt it'
  if [[ $(recorded code) != "$code" ]]; then
    for part in "${parts[@]}"; do
      if has "$part" always || [[ $(result_of "$part") == failed ]]; then selected+=" $part"; fi
    done
  fi
  # This line comes first, so that an interruption cannot leave the new code with the old results.
  echo "repeat   $(xargs -n1 <<<"$selected" | sort -u | xargs)" >>"$record"
  [[ $(recorded code) == "$code" ]] || freeze
}

list() {
  load HEAD
  printf '%s\n' "${parts[@]}"
}

# lacks_history REVISION succeeds in a source archive, and in a shallow clone without the revision.
lacks_history() {
  [[ -e .git ]] || return 0
  [[ $(git rev-parse --is-shallow-repository) == true ]] && ! git cat-file -e "$1^{commit}" 2>/dev/null
}

verify() {
  local revisions revision
  revisions=${1:-$(tail -n +2 .ci/released/tag)}
  for revision in $revisions; do
    [[ $ungated != *" $revision "* ]] || continue
    if [[ ! ${CI:-} ]] && lacks_history "$revision"; then
      say "$revision is not verified, because the history is missing"
      continue
    fi
    load "$revision"
    [[ -e $record ]] || fail "$revision has no record $record; run make release-check"
    [[ $(recorded code) == "$code" ]] || fail "$record is for other code than that of $revision; run make release-check"
    judge "${parts[@]}" || fail "$revision has not passed; run make release-check"
  done
}

case ${1:-} in
run | repeat | list | verify) "$@" ;;
*)
  echo 'usage: check.sh run [PART...] | repeat PART... | list | verify [REVISION]' >&2
  exit 2
  ;;
esac
