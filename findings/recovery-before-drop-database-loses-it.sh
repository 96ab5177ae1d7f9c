#!/usr/bin/env bash
#
# PostgreSQL 18.6: point-in-time recovery to a time before DROP DATABASE began succeeds, but the database is invalid and
# its files are gone, unless another transaction committed between the target and the drop.
#
# Recovery compares the target only with commit and abort records, so it replays everything up to the commit of the
# drop. DROP DATABASE marks the database as invalid and deletes its files before that commit, and no rollback undoes
# either. Use recovery_target_lsn with a position before the first record of the drop.
#
# Seen:
#   recovery stopping before commit of transaction ...
#   database shop: listed, datconnlimit -2, directory missing
#   FATAL:  cannot connect to invalid database "shop"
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
autovacuum = off
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
END

# The backup is a copy of the stopped server.
cp -a lost restored
start lost
sql 5501 'create database shop'
oid=$(sql 5501 "select oid from pg_database where datname = 'shop'")
target=$(sql 5501 'select clock_timestamp()')
sql 5501 'drop database shop'
"$server/pg_ctl" -D lost -t 120 stop >/dev/null # archives the remaining WAL

cat >>restored/postgresql.conf <<END
archive_mode = off
restore_command = 'cp $work/archive/%f %p'
recovery_target_time = '$target'
recovery_target_action = promote
END
touch restored/recovery.signal
start restored
wait_for 5501 'select not pg_is_in_recovery()'
grep -o 'recovery stopping before.*' restored.log

limit=$(sql 5501 "select datconnlimit from pg_database where datname = 'shop'")
[ "$limit" = -2 ] && [ ! -e "restored/base/$oid" ] || { echo "CHANGED: datconnlimit is '$limit', or the files exist"; exit 1; }
echo "database shop: listed, datconnlimit $limit, directory missing"
{ psql -X -p 5501 -d shop -c 'select 1' 2>&1 || true; } | grep -o 'FATAL.*invalid database.*'
