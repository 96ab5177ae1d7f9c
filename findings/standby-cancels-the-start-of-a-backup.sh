#!/usr/bin/env bash
#
# PostgreSQL 18.6: on a standby, pg_backup_start can be canceled by a recovery conflict, although it reads no table.
#
# Like every function call, it holds a snapshot, and it waits for a whole restartpoint. A vacuum in the session's database
# meanwhile conflicts with that snapshot. The error also drops the temporary slot that the session has created to retain
# the backup's WAL. A CHECKPOINT command waits for the same restartpoint without a snapshot.
#
# Seen, while the restartpoint takes long:
#   pg_backup_start: ERROR:  canceling statement due to conflict with recovery, slots: 0
#   CHECKPOINT: slots: 1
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

"$server/initdb" -D primary -U postgres -A trust --no-sync >initdb.log
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
cp -a primary standby
cat >>standby/postgresql.conf <<END
port = 5502
primary_conninfo = 'host=$work port=5501 user=postgres'
max_standby_streaming_delay = '1s'
END
touch standby/standby.signal
start primary
start standby
checkpointer=$(sql 5502 "select pid from pg_stat_activity where backend_type = 'checkpointer'")

# attempt TABLE STATEMENT: runs the statement on the standby during a vacuum, and prints its error and the session's slots.
attempt() {
    sql 5501 "create table $1 as select generate_series(1, 1000) as n"
    wait_for 5502 "select to_regclass('$1') is not null"
    kill -STOP "$checkpointer" # stands for a restartpoint with many dirty buffers
    psql -XqAt -p 5502 -c "select from pg_create_physical_replication_slot('$1', true, true)" -c "$2" \
        -c "select 'slots: ' || count(*) from pg_replication_slots where slot_name = '$1'" >"$1.out" 2>&1 &
    wait_for 5502 "select exists (select from pg_stat_activity where wait_event = 'CheckpointStart')"
    sql 5501 "delete from $1 where n % 2 = 0"
    sql 5501 "vacuum $1"
    sql 5501 "create table after_$1 ()"
    wait_for 5502 "select to_regclass('after_$1') is not null"
    kill -CONT "$checkpointer"
    wait
    grep -E '^(ERROR|slots)' "$1.out" | paste -sd, | sed 's/,/, /'
}

function_call=$(attempt first "select pg_backup_start('test', true)")
command=$(attempt second checkpoint)
echo "pg_backup_start: $function_call"
echo "CHECKPOINT: $command"
[[ $function_call == *'conflict with recovery, slots: 0' ]] || { echo 'CHANGED: the call or its slot has survived'; exit 1; }
[ "$command" = 'slots: 1' ] || { echo 'CHANGED: CHECKPOINT has failed too'; exit 1; }
