#!/usr/bin/env bash
#
# PostgreSQL 18.6: a standby that is shut down cleanly does not write its buffers, unless it has replayed a checkpoint
# since its last restartpoint. Its files lack rows that its queries have returned.
#
# A primary writes all buffers in its shutdown checkpoint. A standby can create a restartpoint only at a checkpoint of
# the primary. Without a new checkpoint, it only sets the state "shut down in recovery", and a CHECKPOINT on the standby
# writes nothing either. No data is lost, because the next start replays the WAL again. However, a tool that reads or
# compares the files of a stopped standby sees up to shared_buffers of outdated pages. The script disables the
# background writer, so that the count is exact.
#
# Seen:
#   without a checkpoint on the primary: shut down in recovery, 0 of 1000 rows in the file
#   after a checkpoint on the primary: shut down in recovery, 1000 of 1000 rows in the file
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
bgwriter_lru_maxpages = 0
autovacuum = off
END
cp -a primary standby
cat >>standby/postgresql.conf <<END
port = 5502
primary_conninfo = 'host=$work port=5501 user=postgres'
END
touch standby/standby.signal
start primary
start standby

sql 5501 "create table t as select 'needle' as word from generate_series(1, 1000)"
file=standby/$(sql 5501 "select pg_relation_filepath('t')")

# stop_and_count WHEN: stops the standby after it has replayed all WAL, and sets rows.
stop_and_count() {
    wait_for 5502 "select pg_last_wal_replay_lsn() >= '$(sql 5501 'select pg_current_wal_flush_lsn()')'"
    wait_for 5502 'select count(*) = 1000 from t'
    sql 5502 checkpoint
    "$server/pg_ctl" -D standby -t 120 stop >/dev/null
    rows=$({ grep -ao needle "$file" || true; } | wc -l)
    state=$(LC_ALL=C "$server/pg_controldata" standby | sed -n 's/^Database cluster state: *//p')
    echo "$1: $state, $rows of 1000 rows in the file"
}

stop_and_count 'without a checkpoint on the primary'
[ "$rows" = 0 ] || { echo 'CHANGED: the standby has written its buffers'; exit 1; }
start standby
sql 5501 checkpoint
stop_and_count 'after a checkpoint on the primary'
[ "$rows" = 1000 ] || { echo 'CHANGED: a restartpoint has not written the buffers'; exit 1; }
