#!/usr/bin/env bash
#
# PostgreSQL 18.6: after a successful pg_rewind, the server can replay the very WAL that the rewind has discarded.
#
# pg_rewind keeps the target's segments from the last common checkpoint to the point of divergence. The last of them also
# holds the diverged records. Recovery prefers the new timeline's segment of the same number, but if the source has
# already removed that one and restore_command does not supply it, recovery reads the old file beyond the switchpoint.
# A restore point that only the old primary has written shows that.
#
# After pg_rewind, remove the old timeline's segment that contains the switchpoint.
#
# Seen:
#   pg_rewind succeeds, and keeps the old timeline's segment with the switchpoint
#   recovery stopping at restore point "discarded"
#
# Needs micromamba to install PostgreSQL from conda-forge. Do not run it as root.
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
start() { pg_ctl -D "$1" -l "$1.log" -t 120 start >/dev/null; }
stop() { pg_ctl -D "$1" -t 120 -m "$2" stop >/dev/null; }
follow() { echo "primary_conninfo = 'host=$work port=$2 user=postgres'" >>"$1/postgresql.conf"; }
# wait_for PORT QUERY: until the query answers t, for two minutes at most.
wait_for() {
    local deadline=$((SECONDS + 120))
    until [ "$(sql "$1" "$2")" = t ]; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: never came true: $2"; exit 1; }
        sleep 0.2
    done
}

initdb -D a -U postgres -A trust --no-sync >initdb.log
cat >>a/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
start a
pg_basebackup -p 5501 -D b --no-sync --checkpoint=fast
echo 'port = 5502' >>b/postgresql.conf
follow b 5501
touch b/standby.signal
start b
sql 5501 'checkpoint'
sql 5501 'create table common ()'
wait_for 5501 'select count(*) = 1 from pg_stat_replication where replay_lsn = pg_current_wal_lsn()'
sql 5502 'select pg_promote()' >/dev/null
diverged=$(sql 5501 "select pg_walfile_name(pg_create_restore_point('discarded'))")
stop a fast

# The new primary removes the first segment of its timeline.
sql 5502 'select pg_switch_wal()' >/dev/null
sql 5502 'checkpoint'
sql 5502 'checkpoint'

pg_rewind -D a --source-server='port=5502' --no-sync 2>rewind.log
[ -e "a/pg_wal/$diverged" ] || { echo 'CHANGED: the segment was removed'; exit 1; }
echo "pg_rewind succeeds, and keeps the old timeline's segment with the switchpoint"

# The target precedes consistency, so the server reports it and exits with an error.
cat >>a/postgresql.conf <<END
port = 5501
restore_command = 'false'
recovery_target_name = 'discarded'
END
touch a/recovery.signal
start a 2>/dev/null || true
grep -m 1 -o 'recovery stopping at restore point "discarded"' a.log || { echo 'CHANGED: not replayed'; exit 1; }
