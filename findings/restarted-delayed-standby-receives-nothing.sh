#!/usr/bin/env bash
#
# PostgreSQL 18.6: a delayed standby that is restarted receives no WAL for the length of its delay. If it is a
# synchronous standby, commits wait for that long.
#
# recovery_min_apply_delay delays only replay. The standby receives and flushes WAL immediately, so commits with
# synchronous_commit = on are normally unaffected. At startup, however, a standby first replays all WAL in its pg_wal
# directory, and only then starts its WAL receiver. The delay also applies to that replay. The standby accepts queries
# in the meantime.
#
# Seen, with a delay of 20 s:
#   a commit while the standby runs: 0 s
#   restarted: it answers queries, walreceivers: 0, rows in pg_stat_replication: 0
#   a commit after the restart: 19 s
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
synchronous_standby_names = 'delayed'
END
cp -a primary standby
cat >>standby/postgresql.conf <<END
port = 5502
primary_conninfo = 'host=$work port=5501 user=postgres application_name=delayed'
recovery_min_apply_delay = '20s'
END
touch standby/standby.signal
start primary
start standby
wait_for 5501 "select exists (select from pg_stat_replication where sync_state = 'sync')"

# commit TABLE: sets took to the seconds that a transaction takes.
commit() {
    local began=$SECONDS
    sql 5501 "create table $1 ()"
    took=$((SECONDS - began))
}

commit before
running=$took
echo "a commit while the standby runs: $running s"

"$server/pg_ctl" -D standby -t 120 stop >/dev/null
start standby
receivers=$(sql 5502 'select count(*) from pg_stat_wal_receiver')
echo "restarted: it answers queries, walreceivers: $receivers, rows in pg_stat_replication: $(sql 5501 'select count(*) from pg_stat_replication')"
commit after
echo "a commit after the restart: $took s"
[ "$receivers" = 0 ] && [ "$took" -ge $((running + 10)) ] || { echo 'CHANGED: the standby receives WAL while it waits'; exit 1; }
