#!/bin/bash
# make demo: runs a local cluster that follows a Git repository containing a copy of quickstart.hcl. Both are removed on
# exit, unless KEEP=1 is set. It requires bin/ramd and bin/ramctrl (make build), PostgreSQL and git.
set -euo pipefail

readonly home=$(cd "$(dirname "$0")/.." && pwd)
PATH=$home/bin:$PATH
work=    # the Git repository
cluster= # the cluster's name
net=     # the first three octets of its addresses
trying=  # set while the cluster may be running

bold='' faint='' blue='' red='' plain=''
if [[ -t 1 && -z ${NO_COLOR-} && ${TERM-dumb} != dumb ]]; then
  bold=$'\e[1m' faint=$'\e[2m' blue=$'\e[1;34m' red=$'\e[1;31m' plain=$'\e[0m'
fi

heading() { printf '\n%s== %s%s\n' "$blue" "$1" "$plain"; }
say() { printf '%s\n' "$@"; }
show() { printf '\n%s$ %s%s\n' "$bold" "$1" "$plain"; }
fail() {
  printf '%sdemo: %s%s\n' "$red" "$*" "$plain" >&2
  exit 1
}

# run shows a command as it would be typed, and runs it.
run() {
  local shown=$1
  [[ $# == 1 ]] || printf -v shown '%s %s' "$1" "$(quoted "${@:2}")"
  show "$shown"
  "$@"
}

# quoted WORD...: prints the words with minimal shell quoting.
quoted() {
  local word out=()
  for word; do
    if [[ $word =~ ^[A-Za-z0-9_./:=,@+-]+$ ]]; then
      out+=("$word")
    elif [[ $word == *\"* ]]; then
      out+=("'$word'")
    else
      out+=("\"$word\"")
    fi
  done
  printf '%s' "${out[*]}"
}

# apply omits the plan, which was just shown, unless there is no other output.
apply() {
  show 'ramctrl apply quickstart.hcl --auto-approve'
  ramctrl apply quickstart.hcl --auto-approve 2>&1 |
    awk 'run { print; fflush(); next } { plan = plan $0 "\n" } /^Plan:/ { run = 1; print "(the same plan)" } END { if (!run) printf "%s", plan }'
}

# commit SUBJECT commits the spec, and waits until the cluster has applied it.
commit() {
  run git commit --all --message "$1"
  run ramctrl source sync
  show 'ramctrl source wait --commit "$(git rev-parse HEAD)" --timeout 2m'
  ramctrl source wait --commit "$(git rev-parse HEAD)" --timeout 2m
}

# sql runs psql on the primary, or on the node given with --node, and strips trailing blank lines.
sql() {
  run ramctrl connect psql "$@" 2>&1 | awk '/^$/ { blank++; next } { for (; blank; blank--) print ""; print }'
}

# versions prints the major versions of PostgreSQL that are installed, newest first.
versions() {
  local program
  for program in /usr/lib/postgresql/*/bin/postgres /usr/pgsql-*/bin/postgres "$(type -P postgres || true)"; do
    if [[ -x $program ]]; then "$program" --version | sed -nE 's/^postgres .* ([0-9]+)[.a-z].*/\1/p'; fi
  done | sort -rn | uniq
}

# free ADDRESS: succeeds if none of a node's ports is in use at the address.
free() {
  local port
  for port in 5432 7400 8080; do
    if (: <"/dev/tcp/$1/$port") 2>/dev/null; then return 1; fi
  done
}

# place finds an unused cluster name and five unused addresses. Another demo or test cluster may be running.
place() {
  local i last
  for ((i = 0; i < 50; i++)); do
    cluster=demo
    ((i == 0)) || cluster=demo-$i
    if ramctrl dev status "$cluster" >/dev/null 2>&1; then continue; fi
    for last in 11 12 13 14 15; do free "127.0.$i.$last" || continue 2; done
    net=127.0.$i
    return 0
  done
  fail "no addresses from 127.0.0.11 to 127.0.49.15 are free; see what runs with: ramctrl dev status"
}

# prepare creates the repository, with a copy of the quickstart that is adapted to this
# machine and has a source block.
prepare() {
  local installed version parent=${TMPDIR:-/tmp}
  type -P git >/dev/null || fail "git is missing; run make prerequisites"
  type -P ramd ramctrl >/dev/null || fail "ramd and ramctrl are missing; run make build, or make demo"
  installed=$(versions)
  [[ $installed ]] || fail "PostgreSQL is missing; run make prerequisites, or install the server of any version from 13 to 19"
  version=$(sed -nE 's/^ *version *= *([0-9]+).*/\1/p' "$home/examples/quickstart.hcl")
  grep -qx "$version" <<<"$installed" || version=${installed%%$'\n'*}
  place
  # When ramd runs as root, it runs git as the user "nobody", which must be able to read the repository.
  if ((EUID == 0)); then parent=/tmp; fi
  work=$(mktemp -d "$parent/ram-demo.XXXXXX")
  if ((EUID == 0)); then chmod 755 "$work"; fi
  cd "$work"
  sed -E -e "s/^( *version *=) *[0-9]+/\1 $version/" -e "s/cluster \"demo\"/cluster \"$cluster\"/" \
    -e "s/127\.0\.0\.(1[1-4])/$net.\1/" -e '1,/^$/ { /ramctrl dev up/s,examples/,, }' \
    "$home/examples/quickstart.hcl" >quickstart.hcl
  sed -i '/^cluster /r /dev/stdin' quickstart.hcl <<SOURCE
  # The cluster applies the commits of this branch.
  source "git" {
    url    = "file://$PWD"
    branch = "main"
    path   = "quickstart.hcl"
  }

SOURCE
  say "A copy of examples/quickstart.hcl in $work, for PostgreSQL $version:" "$faint"
  sed -n '/^cluster/,$p' quickstart.hcl
  printf '%s' "$plain"
  run git init --quiet --initial-branch=main
  git config user.name 'Demo User'
  git config user.email demo@example.org
  run git add quickstart.hcl
  run git commit --message 'Create the cluster'
}

# cleanup runs on every exit.
cleanup() {
  local code=$? log
  trap '' INT TERM HUP
  trap - EXIT
  if ((code > 128)); then
    printf '\n%sInterrupted.%s\n' "$red" "$plain"
  elif ((code != 0)) && [[ $trying ]]; then
    printf '\n%sThe demo has failed (exit code %s).%s\n' "$red" "$code" "$plain"
    ramctrl dev status quickstart.hcl || true
    for log in $(ramctrl dev status quickstart.hcl -o json 2>/dev/null | sed -nE 's/.*"log": "(.*)".*/\1/p'); do
      printf '\nThe end of %s:\n' "$log"
      tail -n 12 "$log" || true
    done
  elif [[ $trying && ${KEEP-} && ${KEEP-} != 0 ]]; then
    kept
    exit 0
  fi
  if [[ $trying ]] && ramctrl dev status quickstart.hcl >/dev/null 2>&1; then
    run ramctrl dev down quickstart.hcl || code=1
  fi
  if [[ $work ]]; then rm -rf "$work"; fi
  exit "$code"
}

kept() {
  heading 'The cluster keeps running'
  say 'To use it:' '' \
    "  cd $work && PATH=$home/bin:\$PATH" \
    "  eval \"\$(ramctrl dev env $cluster)\"" \
    '  ramctrl status --watch' \
    '  ramctrl connect psql' \
    '  $EDITOR quickstart.hcl && git commit --all && ramctrl source sync' '' \
    'To remove it:' '' \
    "  ramctrl dev down $cluster && rm -r $work"
}

# primary and standby print the name of a node with that role.
primary() { ramctrl status -o json | sed -nE 's/^  "primary": "(.*)",?$/\1/p'; }
standby() { if [[ $(primary) == b ]]; then echo a; else echo b; fi; }

# replaced NODE: waits until another node is the primary.
replaced() {
  local i now
  for ((i = 0; i < 100; i++)); do
    now=$(primary)
    if [[ $now && $now != "$1" ]]; then return 0; fi
    sleep 0.1
  done
  fail "no other node has become the primary"
}

# settled waits until the cluster matches the spec.
settled() {
  local i
  for ((i = 0; i < 300; i++)); do
    if ramctrl plan quickstart.hcl --detailed-exitcode >/dev/null 2>&1; then return 0; fi
    sleep 0.1
  done
  fail "the cluster does not settle"
}

# arrived NODE [ROWS]: waits until the rows are visible on the node. A commit waits for a standby to flush it, not to
# replay it.
arrived() {
  local i
  for ((i = 0; i < 100; i++)); do
    if [[ $(ramctrl connect psql --node "$1" -- -Atqc 'select count(*) from rams' 2>/dev/null) == "${2:-3}" ]]; then return 0; fi
    sleep 0.1
  done
  fail "the rows have not come to node $1"
}

main() {
  local began=$SECONDS other old pid
  unset "${!RAM_@}" "${!RAMD_@}" "${!PG@}" "${!GIT_@}"
  export PSQLRC=/dev/null PAGER=cat GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
  umask 022
  trap cleanup EXIT
  trap 'exit 130' INT
  trap 'exit 143' TERM HUP

  heading 'The spec: one file in Git describes the cluster'
  prepare

  heading 'Three daemons, which on real hosts are three machines'
  say 'Each ramd gets the same spec. Together they form a Raft group; there is no' \
    'PostgreSQL yet.'
  trying=1
  run ramctrl dev up quickstart.hcl
  show 'eval "$(ramctrl dev env quickstart.hcl)"'
  eval "$(ramctrl dev env quickstart.hcl)"

  heading 'The plan shows each step and its reason'
  run ramctrl plan quickstart.hcl

  heading 'The first apply creates the cluster, which then follows the branch'
  apply
  run ramctrl status

  heading 'Rows are replicated from the primary to the standbys'
  other=$(standby)
  sql -- -c "create table rams (name text); insert into rams values ('Dolly'), ('Shaun'), ('Timmy')"
  arrived "$other"
  sql --node "$other" -- -c "select name, pg_is_in_recovery() as on_a_standby from rams"
  say '' 'A standby is read-only:'
  sql --node "$other" -- -c "delete from rams" || true

  heading 'A commit changes the cluster'
  run sed -i 's/"8MB"/"16MB"/' quickstart.hcl
  say '' 'This plan needs no cluster, so it also works in a pull request:'
  run ramctrl plan --base HEAD quickstart.hcl
  say '' 'The cluster fetches once a minute. A webhook or source sync makes it fetch at once.'
  commit 'Raise work_mem'
  sql --node "$other" -- -c "show work_mem"

  heading 'The primary is killed'
  old=$(primary)
  pid=$(ramctrl connect psql --node "$old" -- -Atqc "select split_part(pg_read_file('postmaster.pid'), e'\n', 1)")
  run kill -9 "$pid"
  replaced "$old"
  run ramctrl failover explain
  say '' 'The rows are there, and so is the former primary, as a standby:'
  sql -- -c "insert into rams values ('Lambert')"
  sql -- -c "select count(*) as rams from rams"
  settled
  run ramctrl status

  heading 'A commit adds a standby and a witness'
  say 'A witness votes and holds no data. It keeps the number of voters odd.'
  show 'edit quickstart.hcl'
  sed -i '$d' quickstart.hcl
  tee -a quickstart.hcl <<NODES

  node "d" {
    host = "$net.14"
  }

  node "w" {
    host    = "$net.15"
    witness = true
  }
}
NODES
  run ramctrl dev up quickstart.hcl | sed '/^$/d; /^Next:/,$d'
  run ramctrl plan quickstart.hcl
  commit 'Add standby d and witness w'
  arrived d 4
  sql --node d -- -c "select count(*) as rams_on_d from rams"
  run ramctrl status

  heading 'The history shows the commits and their authors'
  run ramctrl spec history

  heading "Done in $((SECONDS - began)) seconds"
}

main
