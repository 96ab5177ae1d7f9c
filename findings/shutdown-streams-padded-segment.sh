#!/usr/bin/env bash
#
# PostgreSQL 18.6: if WAL is archived, the clean shutdown of an idle primary sends almost a whole segment of zeros to
# each standby, after the clients have been disconnected. A switchover over a slow link waits for that transfer.
#
# The server switches to a new segment before it writes the shutdown checkpoint, so that the last commits are archived.
# Streaming replication sends the unused rest of the old segment like any other WAL, without compression. Calling
# pg_switch_wal() beforehand is the worst preparation: after one more commit, the unused rest is as large as it can be.
#
# Seen, as the zeros that pg_receivewal receives during the shutdown for the last 15 MB of its segment:
#   archive_mode = off: 0 MB
#   archive_mode = on: 15 MB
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

# check MODE MEGABYTES: measures a shutdown with that archive_mode.
check() {
    "$server/initdb" -D "$1" -U postgres -A trust --no-sync >initdb.log
    cat >>"$1/postgresql.conf" <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
wal_keep_size = '1GB' # otherwise the shutdown checkpoint can remove the segment while it is being sent
archive_mode = $1
archive_command = 'true'
END
    start "$1"
    sql 5501 'select pg_switch_wal()' >/dev/null
    sql 5501 'create table t (n int)'
    mkdir "$1.wal"
    pg_receivewal -p 5501 -D "$1.wal" --synchronous --no-loop 2>receive.log &
    wait_for 5501 'select flush_lsn = pg_current_wal_flush_lsn() from pg_stat_replication'
    # Mark the rest of the receiver's segment. Only bytes that arrive can overwrite the marks.
    local mb=1048576 segment zeros
    segment=$(echo "$1.wal"/*.partial)
    head -c $((15 * mb)) /dev/zero | tr '\0' x | dd of="$segment" bs=$mb seek=1 conv=notrunc status=none
    "$server/pg_ctl" -D "$1" -t 120 stop >/dev/null
    wait $! || true # it reports the disconnection as an error
    zeros=$(tail -c $((15 * mb)) "${segment%.partial}"* | tr -cd '\0' | wc -c)
    echo "archive_mode = $1: $((zeros / mb)) MB"
    [ "$zeros" = $(($2 * mb)) ] || { echo 'CHANGED: another amount of padding was sent'; exit 1; }
}
check off 0
check on 15
