#!/usr/bin/env bash
#
# PostgreSQL 18.6: a standby that crashes can lose a database that it has replayed correctly before.
#
# The WAL record of CREATE DATABASE ... STRATEGY FILE_COPY only tells recovery to copy the template. A primary performs a
# checkpoint afterwards, so that it never repeats the copy. A standby performs no restartpoint. After a crash, it replays
# the record again, and replaces the database with a copy of a template that has been dropped since.
#
# Seen:
#   before the crash: 1000 rows
#   after the crash: the standby streams, but cannot read the database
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

"$server/initdb" -D primary -U postgres -A trust --no-sync --data-checksums >initdb.log
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
checkpoint_timeout = 1h
unix_socket_directories = '$work'
END
start primary
sql 5501 'create database original'
PGDATABASE=original sql 5501 'create table orders as select generate_series(1, 1000)'
"$server/pg_basebackup" -p 5501 -D standby -c fast -R --no-sync
echo 'port = 5502' >>standby/postgresql.conf
start standby

sql 5501 'create database shop template original strategy file_copy'
sql 5501 'drop database original'
replayed="select pg_last_wal_replay_lsn() >= '$(sql 5501 'select pg_current_wal_flush_lsn()')'"
wait_for 5502 "$replayed"
echo "before the crash: $(PGDATABASE=shop sql 5502 'select count(*) from orders') rows"

"$server/pg_ctl" -D standby -m immediate stop >/dev/null
start standby
wait_for 5502 "$replayed and exists (select from pg_stat_wal_receiver where status = 'streaming')"
if PGDATABASE=shop sql 5502 'select count(*) from orders' >/dev/null 2>&1; then
    echo 'CHANGED: the standby has the database'
    exit 1
fi
echo 'after the crash: the standby streams, but cannot read the database'
