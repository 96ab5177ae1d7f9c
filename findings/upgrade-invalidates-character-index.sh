#!/usr/bin/env bash
#
# PostgreSQL 18 to 19rc1: after pg_upgrade, amcheck rejects a B-tree index on character(n) until it is rebuilt.
#
# Version 19 no longer deduplicates the entries of that type, but the index's metapage still permits it. pg_upgrade prints
# no warning. No wrong result of a query was seen.
#
# Seen:
#   before: amcheck passes
#   after pg_upgrade: ERROR:  index "currencies" metapage incorrectly indicates that deduplication is safe
#   after REINDEX: amcheck passes
#
# Needs root and apt-get on Debian. If Debian's PostgreSQL 18 and 19 are installed, it also runs as an unprivileged user.
set -euo pipefail

old=/usr/lib/postgresql/18/bin new=/usr/lib/postgresql/19/bin
[ -x "$old/postgres" ] && [ -x "$new/postgres" ] || exec "$(dirname "$0")/with-debian-postgresql.sh" 19 "$0" postgresql-18
"$old/postgres" --version
"$new/postgres" --version

work=$(mktemp -d)
stop_and_remove() {
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$new/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" || true
    done
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

export PGHOST=$work PGUSER=postgres PGDATABASE=postgres
sql() { "$new/psql" -XqAt -v ON_ERROR_STOP=1 -c "$1"; }
# start PROGRAMS DIRECTORY
start() { "$1/pg_ctl" -D "$2" -l "$2.log" -o "-k $work -c listen_addresses=" -t 120 start >/dev/null; }
# expect WHEN PART: checks the index. The result must contain PART.
expect() {
    local result
    result=$(sql "select 'amcheck passes' from bt_index_check('currencies')" 2>&1) || true
    echo "$1: ${result%%$'\n'*}"
    [[ $result == *"$2"* ]] || { echo "CHANGED: expected $2"; exit 1; }
}

"$old/initdb" -D old -U postgres -A trust --no-sync >initdb.log
start "$old" old
sql "create extension amcheck;
    create table prices as select 'EUR'::character(3) as currency from generate_series(1, 1000);
    create index currencies on prices (currency)"
expect before 'amcheck passes'
"$old/pg_ctl" -D old stop >/dev/null

"$new/initdb" -D new -U postgres -A trust --no-sync >initdb.log
output=$("$new/pg_upgrade" --link --no-sync -b "$old" -d old -D new)
[[ ${output,,} != *warning* ]] || { echo 'CHANGED: pg_upgrade warns'; exit 1; }
start "$new" new
expect 'after pg_upgrade' 'incorrectly indicates that deduplication is safe'
sql 'reindex index currencies'
expect 'after REINDEX' 'amcheck passes'
