#!/usr/bin/env bash
#
# PostgreSQL 18.6: after a point-in-time recovery to before a switchover, the switchpoints in the history file decrease.
# pg_rewind then reports that the first primary needs no rewind, although it has rows that the recovery has discarded.
#
# By default, recovery follows the latest timeline. That timeline is recorded as the parent of the new one, even if
# recovery has ended before it began. pg_rewind stops at the first difference between two histories, and so never sees
# the lower switchpoint. Set recovery_target_timeline to the timeline of the target.
#
# Seen:
#   history of timeline 3: 1 ends at 0/20000A0, 2 ends at 0/17868F0
#   pg_rewind: no rewind required
#   rows: 0 on the recovered server, 1 on the rewound one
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

"$server/initdb" -D first -U postgres -A trust --no-sync >initdb.log
mkdir archive
cat >>first/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
autovacuum = off
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
restore_command = 'cp $work/archive/%f %p'
END
stop() { "$server/pg_ctl" -D "$1" -t 120 stop >/dev/null; }

# The backup is a copy of the stopped server.
cp -a first recovered
start first
sql 5501 'create table t (n int)'
sql 5501 "select pg_create_restore_point('target')" >/dev/null
sql 5501 'insert into t values (1)'
stop first

# A switchover begins timeline 2.
cp -a first second
touch second/recovery.signal
start second
wait_for 5501 'select not pg_is_in_recovery()'
stop second

printf '%s\n' "recovery_target_name = 'target'" 'recovery_target_action = promote' >>recovered/postgresql.conf
touch recovered/recovery.signal
start recovered
wait_for 5501 'select not pg_is_in_recovery()'
sql 5501 checkpoint
mapfile -t ends < <(awk 'NF { print $2 }' recovered/pg_wal/00000003.history)
echo "history of timeline 3: 1 ends at ${ends[0]}, 2 ends at ${ends[1]}"
[ "$(sql 5501 "select '${ends[1]}'::pg_lsn < '${ends[0]}'")" = t ] || { echo 'CHANGED: the switchpoints increase'; exit 1; }

pg_rewind -D first --source-server="port=5501" --restore-target-wal 2>&1 | grep 'no rewind required' ||
    { echo 'CHANGED: pg_rewind has found the divergence'; exit 1; }
echo 'port = 5502' >>first/postgresql.conf
start first
echo "rows: $(sql 5501 'select count(*) from t') on the recovered server, $(sql 5502 'select count(*) from t') on the rewound one"
