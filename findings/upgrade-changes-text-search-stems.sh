#!/usr/bin/env bash
#
# PostgreSQL 17.10 to 18.6: after pg_upgrade, full-text searches for some English words miss the existing rows.
#
# The English stemmer has changed: "added" was "ad", and is "add". to_tsvector is declared immutable, so indexes and
# generated columns keep the old stem, while queries use the new one. pg_upgrade prints no warning, and amcheck's
# gin_index_check finds nothing. REINDEX repairs the index. Setting the column to DEFAULT does not repair it: only an
# update of a column in its expression does.
#
# Seen:
#   before: the stem is 'ad':1; the index finds 100 rows, the column 100
#   after pg_upgrade: the stem is 'add':1; the index finds 0 rows, the column 0
#   after REINDEX: the stem is 'add':1; the index finds 100 rows, the column 0
#   after SET words = DEFAULT: the stem is 'add':1; the index finds 100 rows, the column 0
#   after SET body = body: the stem is 'add':1; the index finds 100 rows, the column 100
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
# expect WHEN BY_INDEX BY_COLUMN
expect() {
    local by_index by_column
    by_index=$(sql "select count(*) from notes where to_tsvector('english', body) @@ to_tsquery('english', 'added')")
    by_column=$(sql "select count(*) from notes where words @@ to_tsquery('english', 'added')")
    echo "$1: the stem is $(sql "select to_tsvector('english', 'added')"); the index finds $by_index rows, the column $by_column"
    [ "$by_index $by_column" = "$2 $3" ] || { echo "CHANGED: expected $2 and $3"; exit 1; }
}

"$old/initdb" -D old -U postgres -A trust -E UTF8 --locale C --data-checksums --no-sync >initdb.log
start "$old" old
sql "create table notes (body text, words tsvector generated always as (to_tsvector('english', body)) stored);
    create index notes_words on notes using gin (to_tsvector('english', body));
    insert into notes select 'added' from generate_series(1, 100)"
expect before 100 100
"$old/pg_ctl" -D old stop >/dev/null

"$new/initdb" -D new -U postgres -A trust -E UTF8 --locale C --no-sync >initdb.log
"$new/pg_upgrade" --link --no-sync -b "$old" -d old -D new >upgrade.log
! grep -i warning upgrade.log || { echo 'CHANGED: pg_upgrade warns'; exit 1; }
start "$new" new
sql "create extension amcheck; select gin_index_check('notes_words')" >/dev/null
expect 'after pg_upgrade' 0 0
sql 'reindex index notes_words'
expect 'after REINDEX' 100 0
sql 'update notes set words = default'
expect 'after SET words = DEFAULT' 100 0
sql 'update notes set body = body'
expect 'after SET body = body' 100 100
