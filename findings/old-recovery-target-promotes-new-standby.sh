#!/usr/bin/env bash
#
# PostgreSQL 18.6: after point-in-time recovery, a standby that is cloned from the restored server promotes itself at
# the first commit on its primary.
#
# The restored server removes recovery.signal when recovery ends, and then ignores the recovery_target settings in its
# configuration. However, a clone inherits these settings, and a standby applies them. The first commit that it receives
# is later than the target, so with recovery_target_action = promote it becomes a primary. Remove the settings after a
# restore, before you clone a standby.
#
# Seen:
#   restored server: rows kept, in recovery f
#   new standby: in recovery t
#   one row is written on the primary
#   new standby: in recovery f
#   its log: recovery stopping before commit of transaction ...
#   and it accepts writes of its own: rows kept, written on the standby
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

"$server/initdb" -D lost -U postgres -A trust --no-sync >initdb.log
mkdir archive
cat >>lost/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
END

# The backup: a copy of a server that does not run. Then come a good row and a mistake.
cp -a lost primary
start lost
sql 5501 "create table rows as select 'kept' as row"
target=$(sql 5501 'select clock_timestamp()')
sql 5501 "insert into rows values ('mistake')"
"$server/pg_ctl" -D lost -t 120 stop >/dev/null # which archives the rest

# The restore to the moment before the mistake, as the manual describes it.
cat >>primary/postgresql.conf <<END
archive_mode = off
restore_command = 'cp $work/archive/%f %p'
recovery_target_time = '$target'
recovery_target_action = promote
END
touch primary/recovery.signal
start primary
wait_for 5501 'select not pg_is_in_recovery()'
rows() { sql "$1" "select string_agg(row, ', ') from rows"; }
echo "restored server: rows $(rows 5501), in recovery $(sql 5501 'select pg_is_in_recovery()')"

# The standby: a copy with the settings that every standby needs, and nothing else.
"$server/pg_ctl" -D primary -t 120 stop >/dev/null
cp -a primary standby
cat >>standby/postgresql.conf <<END
port = 5502
primary_conninfo = 'host=$work port=5501 user=postgres'
END
touch standby/standby.signal
start primary
start standby
wait_for 5501 "select exists (select from pg_stat_replication where state = 'streaming')"
echo "new standby: in recovery $(sql 5502 'select pg_is_in_recovery()')"

echo 'one row is written on the primary'
sql 5501 "insert into rows values ('written on the primary')"
wait_for 5502 'select not pg_is_in_recovery()'
echo "new standby: in recovery $(sql 5502 'select pg_is_in_recovery()')"
echo "its log: $(grep -o 'recovery stopping before.*' standby.log)"
sql 5502 "insert into rows values ('written on the standby')"
echo "and it accepts writes of its own: rows $(rows 5502)"
