#!/usr/bin/env bash
#
# PostgreSQL 18.6: a standby whose replication slot is in use shows the status "streaming" at each attempt, although the
# primary rejects them all.
#
# pg_stat_wal_receiver has the status from the moment the connection is established, before the primary has responded to
# START_REPLICATION. Meanwhile, pg_stat_replication has a second row with the same application_name and no positions.
# A monitor that polls these views therefore sees a standby that recovers again and again.
#
# Seen, while pg_receivewal holds the slot:
#   statuses of the receiver: streaming
#   rows of the standby on the primary: startup without a position, streaming with a position
#   the standby has the new table: f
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
primary_conninfo = 'host=$work port=5501 user=postgres application_name=standby'
primary_slot_name = 'taken'
wal_retrieve_retry_interval = '10ms'
END
touch standby/standby.signal
start primary
sql 5501 "select from pg_create_physical_replication_slot('taken', true)"
mkdir wal
# It stands for the standby's previous connection, and exits with the primary.
PGAPPNAME=standby pg_receivewal -p 5501 -D wal --slot taken --synchronous --no-loop 2>receivewal.log &
wait_for 5501 'select exists (select from pg_stat_replication where flush_lsn is not null)'
start standby
sql 5501 'create table later ()'

# sample PORT QUERY: prints the distinct rows that the query returns in 20,000 executions.
sample() { for _ in {1..20000}; do echo "$2;"; done | psql -XqAt -p "$1" | sort -u | paste -sd, | sed 's/,/, /g'; }

statuses=$(sample 5502 "select status from pg_stat_wal_receiver")
rows=$(sample 5501 "select state || case when flush_lsn is null then ' without' else ' with' end || ' a position'
    from pg_stat_replication where application_name = 'standby'")
replicated=$(sql 5502 "select to_regclass('later') is not null")
echo "statuses of the receiver: $statuses"
echo "rows of the standby on the primary: $rows"
echo "the standby has the new table: $replicated"
[[ $statuses == *streaming* ]] && [ "$replicated" = f ] || { echo 'CHANGED: a rejected receiver is not shown as streaming'; exit 1; }
[[ $rows == *'startup without a position'* ]] || { echo 'CHANGED: a rejected connection is not listed'; exit 1; }
