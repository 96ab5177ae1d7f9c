#!/usr/bin/env bash
#
# PostgreSQL 18.6: pg_rewind keeps the hint bits and the dead index entries of discarded transactions, if its target has
# only replayed the last common checkpoint. The rewound server then returns wrong rows, and accepts duplicate keys.
#
# pg_rewind copies the pages that the target's WAL has changed since that checkpoint. Even with checksums, a hint is
# logged only if it makes a clean page dirty. The server that wrote the checkpoint has flushed its pages, but a standby's
# can still be dirty from replay, and then take hints silently. A standby ignores the marks of dead index entries, so
# that damage appears only after the next promotion. Clone such a server instead.
#
# Seen:
#   primary, rows of the table with hint bits: 1000
#   rewound standby, rows of the table with hint bits: 0
#   rewound standby, rows by primary key: 1000
#   promoted again, rows by primary key: 0
#   promoted again, rows with the key 1 after an INSERT: 2
#
# Needs micromamba, to install PostgreSQL from conda-forge. Do not run it as root.
set -euo pipefail

if [ "$(id -u)" = 0 ]; then
    echo 'PostgreSQL refuses to run as root: start this as another user, such as postgres' >&2
    exit 2
fi

work=$(mktemp -d)
server=$work/postgresql/bin
stop_and_remove() {
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$server/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" || true
    done
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

# In this home, micromamba leaves no traces that outlive the script.
HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=18.6 >install.log
export PATH=$server:$PATH PGHOST=$work PGUSER=postgres PGDATABASE=postgres
sql() { psql -XqAt -v ON_ERROR_STOP=1 -p "$1" -c "$2"; }
start() { "$server/pg_ctl" -D "$1" -l "$1.log" -t 120 start >/dev/null; }
# wait_for PORT QUERY: until the query answers t, for two minutes at most.
wait_for() {
    local deadline=$((SECONDS + 120))
    until [ "$(sql "$1" "$2")" = t ]; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: never came true: $2"; exit 1; }
        sleep 0.2
    done
}

stop() { "$server/pg_ctl" -D "$1" -t 120 stop >/dev/null; }
# expect WHAT RESULT EXPECTED
expect() {
    echo "$1: $2"
    [ "$2" = "$3" ] || { echo "CHANGED: expected $3"; exit 1; }
}

"$server/initdb" -D a -U postgres -A trust --no-sync >initdb.log
cat >>a/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
autovacuum = off
wal_keep_size = 1GB
max_prepared_transactions = 1
checkpoint_timeout = 1h
bgwriter_lru_maxpages = 0
END
start a
# follow: makes the stopped server b a standby of a, and starts it.
follow() {
    printf '%s\n' 'port = 5502' "primary_conninfo = 'host=$work port=5501 user=postgres'" >b/postgresql.auto.conf
    touch b/standby.signal
    start b
}
catch_up() { wait_for 5502 "select pg_last_wal_replay_lsn() >= '$(sql 5501 'select pg_current_wal_flush_lsn()')'"; }
pg_basebackup -p 5501 -D b --checkpoint fast --no-sync
follow

by_key() {
    sql 5502 'set enable_seqscan = off; set enable_bitmapscan = off; select count(pad) from indexed where id > 0'
}

# The checkpoint after a promotion writes ten pages a second, and those of older tables first. The free space in the
# table hinted keeps a read from pruning it, which would be logged.
sql 5501 "create table ballast as select generate_series(1, 500000) as n;
    create table indexed (id int primary key, pad int);
    insert into indexed select n, n from generate_series(1, 1000) n;
    create table hinted with (fillfactor = 50) as select generate_series(1, 1000) as n"
# A transaction that spans the checkpoint. It is prepared only so that it needs no session.
sql 5501 "begin; delete from hinted; prepare transaction 'spanning'"
sql 5501 checkpoint
catch_up

# Only b commits the two deletions, and reads the tables afterwards.
sql 5502 'select pg_promote()' >/dev/null
sql 5502 "commit prepared 'spanning'"
sql 5502 'delete from indexed'
sql 5502 'select count(*) from hinted' >/dev/null
by_key >/dev/null
stop b
sql 5501 "rollback prepared 'spanning'"

pg_rewind -D b --source-server 'port=5501' --no-sync 2>rewind.log
follow
catch_up
expect 'primary, rows of the table with hint bits' "$(sql 5501 'select count(*) from hinted')" 1000
expect 'rewound standby, rows of the table with hint bits' "$(sql 5502 'select count(*) from hinted')" 0
expect 'rewound standby, rows by primary key' "$(by_key)" 1000

sql 5502 'select pg_promote()' >/dev/null
expect 'promoted again, rows by primary key' "$(by_key)" 0
sql 5502 'insert into indexed values (1, 1)'
expect 'promoted again, rows with the key 1 after an INSERT' "$(sql 5502 'select count(*) from indexed where id + 0 = 1')" 2
