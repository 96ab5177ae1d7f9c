#!/usr/bin/env bash
#
# PostgreSQL 17.10: with recovery_target_action = pause and hot_standby = on, the server is promoted at the target if a
# transaction with more than 64 subtransactions has been open since the backup. The log has no warning.
#
# Such a transaction keeps a hot standby from accepting connections, and recovery pauses only if it accepts them. The
# operator who wanted to inspect the target gets a writable server on a new timeline, and cannot move the target.
#
# Seen:
#   with 10 subtransactions: in recovery: t
#   with 70 subtransactions: in recovery: f
#   LOG:  selected new timeline ID: 2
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
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=17.10 >install.log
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

start first
sql 5501 'create table t (n int)'
mkfifo session
psql -XqAt -p 5501 <session >session.log &
exec 3>session

# recover COUNT: takes a backup and sets a target during a transaction with that many subtransactions, and recovers.
recover() {
    echo 'begin;' >&3
    for _ in $(seq "$1"); do echo 'savepoint s; insert into t values (1);' >&3; done
    echo "select 'open $1';" >&3
    wait_for 5501 "select count(*) = 1 from pg_stat_activity where query = \$\$select 'open $1';\$\$"
    pg_basebackup -p 5501 -D "copy$1" --checkpoint=fast
    sql 5501 "select pg_create_restore_point('target$1')" >/dev/null
    last=$(sql 5501 'select pg_walfile_name(pg_switch_wal() - 1)')
    wait_for 5501 "select last_archived_wal = '$last' from pg_stat_archiver"
    echo 'rollback;' >&3
    printf '%s\n' "port = 55$1" 'archive_mode = off' 'hot_standby = on' "recovery_target_name = 'target$1'" \
        'recovery_target_action = pause' >>"copy$1/postgresql.conf"
    touch "copy$1/recovery.signal"
    start "copy$1" 3>&-
    wait_for "55$1" 'select case when pg_is_in_recovery() then pg_is_wal_replay_paused() else true end' 2>/dev/null
    recovering=$(sql "55$1" 'select pg_is_in_recovery()')
    echo "with $1 subtransactions: in recovery: $recovering"
}

recover 10
[ "$recovering" = t ] || { echo 'CHANGED: recovery does not pause at all'; exit 1; }
recover 70
[ "$recovering" = f ] || { echo 'CHANGED: recovery has paused'; exit 1; }
grep -o 'LOG: *selected new timeline.*' copy70.log
