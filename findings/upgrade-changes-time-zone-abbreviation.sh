#!/usr/bin/env bash
#
# PostgreSQL 17.10 to 18.6: after pg_upgrade, an index on AT TIME ZONE 'IST' misses rows if timezone is Asia/Kolkata.
#
# Version 18 looks for an abbreviation in the session's time zone first, so IST changes from Israel to India. The function
# is still declared immutable, and pg_upgrade prints no warning.
#
# Seen:
#   before: the index finds 0 rows, a sequential scan 0
#   after pg_upgrade: the index finds 0 rows, a sequential scan 100
#   after REINDEX: the index finds 100 rows, a sequential scan 100
#
# Needs micromamba, to install PostgreSQL from conda-forge. Do not run it as root.
set -euo pipefail

if [ "$(id -u)" = 0 ]; then
    echo 'PostgreSQL refuses to run as root: start this as another user, such as postgres' >&2
    exit 2
fi

work=$(mktemp -d)
old=$work/17/bin new=$work/18/bin
stop_and_remove() {
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$new/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" || true
    done
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

for version in 17.10 18.6; do
    # In this home, micromamba leaves no traces that outlive the script.
    HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
        micromamba create -y -p "$work/${version%.*}" -c conda-forge "postgresql=$version" >install.log
done
export PGHOST=$work PGUSER=postgres PGDATABASE=postgres
sql() { PGOPTIONS='-c enable_seqscan=off' "$new/psql" -XqAt -v ON_ERROR_STOP=1 -c "$1"; }
# start PROGRAMS DIRECTORY
start() { "$1/pg_ctl" -D "$2" -l "$2.log" -o "-k $work -c listen_addresses=" -t 120 start >/dev/null; }
# expect WHEN BY_INDEX BY_SCAN
expect() {
    local by_index by_scan query="select count(*) from t where (paid at time zone 'IST')::date = '2020-01-02'"
    by_index=$(sql "$query")
    by_scan=$(sql "set enable_seqscan = on; set enable_indexscan = off; set enable_bitmapscan = off; $query")
    echo "$1: the index finds $by_index rows, a sequential scan $by_scan"
    [ "$by_index $by_scan" = "$2 $3" ] || { echo "CHANGED: expected $2 and $3"; exit 1; }
}

"$old/initdb" -D old -U postgres -A trust -E UTF8 --locale C.UTF-8 --data-checksums --no-sync >initdb.log
start "$old" old
sql "alter database postgres set timezone = 'Asia/Kolkata'"
sql "create table t as select timestamptz '2020-01-01 20:00+00' as paid from generate_series(1, 100);
    create index on t (((paid at time zone 'IST')::date))"
expect before 0 0
"$old/pg_ctl" -D old stop >/dev/null

"$new/initdb" -D new -U postgres -A trust -E UTF8 --locale C.UTF-8 --no-sync >initdb.log
"$new/pg_upgrade" --link --no-sync -b "$old" -d old -D new >upgrade.log
! grep -i warning upgrade.log || { echo 'CHANGED: pg_upgrade warns'; exit 1; }
start "$new" new
expect 'after pg_upgrade' 0 100
sql 'reindex table t'
expect 'after REINDEX' 100 100
