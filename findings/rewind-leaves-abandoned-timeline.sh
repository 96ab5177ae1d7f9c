#!/usr/bin/env bash
#
# PostgreSQL 18.6: pg_rewind leaves a segment of the timeline that it has discarded in pg_wal.
#
# A standby is promoted by mistake, and is rewound to its primary, which is still on timeline 1. It then streams that
# timeline, but its pg_wal keeps a segment of timeline 2. A tool that takes the newest file for the end of the server's WAL
# considers this standby to be ahead of all others. Remove the segments of timelines outside the source's history.
#
# Seen:
#   the standby streams timeline: 1
#   highest timeline in its pg_wal: 00000002
#   highest timeline in its pg_wal after three restartpoints: 00000002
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

highest() { sql 5502 "select left(max(name), 8) from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$'"; }

sql 5501 'create table t (n int)'
sql 5501 checkpoint
catch_up
sql 5502 'select pg_promote()' >/dev/null
sql 5502 'insert into t values (1)'
stop b

sql 5501 'insert into t values (2)'
pg_rewind -D b --source-server 'port=5501' --no-sync 2>rewind.log
follow
wait_for 5502 "select exists (select from pg_stat_wal_receiver where status = 'streaming')"
expect 'the standby streams timeline' "$(sql 5502 'select received_tli from pg_stat_wal_receiver')" 1
expect 'highest timeline in its pg_wal' "$(highest)" 00000002

for _ in 1 2 3; do
    sql 5501 'insert into t values (3)'
    sql 5501 checkpoint
    catch_up
    sql 5502 checkpoint
done
expect 'highest timeline in its pg_wal after three restartpoints' "$(highest)" 00000002
