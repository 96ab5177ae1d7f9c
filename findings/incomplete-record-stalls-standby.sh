#!/usr/bin/env bash
#
# PostgreSQL 18.6: a standby does not follow a promoted server if both have the first segments of an incomplete record.
#
# The promoted server discards the record, and begins its timeline where the record began. The standby has replayed nothing
# beyond that position, and accepts the new timeline. It still requests the next segment of the record, which the new primary
# has not reached, and reports an error for each attempt.
#
# Seen:
#   new target timeline is 2
#   requested starting point 0/5000000 is ahead of the WAL flush position of this server 0/3020670
#   after a restart, the standby still lacks the new primary's table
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
mkdir archive received
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
restore_command = 'cp $work/received/%f %p'
wal_retrieve_retry_interval = 500ms
END
start primary
"$server/pg_basebackup" -p 5501 -D promoted -c fast --no-sync
echo 'archive_mode = off' >>promoted/postgresql.conf
touch promoted/standby.signal
cp -a promoted standby
echo 'port = 5502' >>promoted/postgresql.conf
echo 'port = 5503' >>standby/postgresql.conf

# The record begins in segment 3, and the primary is lost when segment 4 has left it.
sql 5501 "select pg_logical_emit_message(true, 'export', repeat('x', 40000000))" >/dev/null
wait_for 5501 "select last_archived_wal >= '000000010000000000000004' from pg_stat_archiver"
"$server/pg_ctl" -D primary -m immediate stop >/dev/null
cp archive/00000001000000000000000[234] received

start promoted
sql 5502 'select pg_promote()' >/dev/null
sql 5502 'create table orders ()'
echo "primary_conninfo = 'host=$work port=5502 user=postgres'" >>standby/postgresql.conf
start standby
sleep 5
"$server/pg_ctl" -D standby -m fast stop >/dev/null
start standby
sleep 5

grep -om1 'new target timeline is 2' standby.log || { echo 'CHANGED: the standby rejects the timeline'; exit 1; }
if [ "$(sql 5503 "select to_regclass('orders') is null")" != t ]; then
    echo 'CHANGED: the standby follows the new primary'
    exit 1
fi
grep -om1 'requested starting point 0/5000000 is ahead of the WAL flush position.*' standby.log ||
    { echo 'CHANGED: the standby reports another error'; exit 1; }
echo "after a restart, the standby still lacks the new primary's table"
