#!/usr/bin/env bash
#
# PostgreSQL 18.6: after a promotion, pages beyond the end of WAL can have their own, valid addresses.
#
# A recycled segment normally has pages with older addresses, by which a reader recognizes that they are not WAL. A promotion
# also recycles the old timeline's segments beyond the switchpoint, and can give one its old number on the new timeline. Only
# the timeline in the page headers then shows that they are obsolete. This can happen if the primary was lost within a large
# record.
#
# Seen:
#   the new primary writes to 000000020000000000000003
#   the first page of 000000020000000000000004 has the address 4000000 and the timeline 1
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

"$server/initdb" -D primary -U postgres -A trust --no-sync --data-checksums >initdb.log
mkdir archive
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
END
start primary
"$server/pg_basebackup" -p 5501 -D promoted -c fast --no-sync
echo 'archive_mode = off' >>promoted/postgresql.conf
touch promoted/standby.signal
echo 'port = 5502' >>promoted/postgresql.conf

# The record begins in the middle of segment 3, and the primary is lost when segment 4 has left it.
sql 5501 'create table orders ()'
sql 5501 "select pg_logical_emit_message(true, 'export', repeat('x', 40000000))" >/dev/null
wait_for 5501 "select last_archived_wal >= '000000010000000000000004' from pg_stat_archiver"
"$server/pg_ctl" -D primary -m immediate stop >/dev/null
cp archive/00000001000000000000000[234] promoted/pg_wal

start promoted
sql 5502 'select pg_promote()' >/dev/null

current=$(sql 5502 'select pg_walfile_name(pg_current_wal_insert_lsn())')
echo "the new primary writes to $current"
[ "$current" = 000000020000000000000003 ] || { echo 'CHANGED: the timeline begins elsewhere'; exit 1; }

# These are xlp_tli and xlp_pageaddr.
next=000000020000000000000004
timeline=$(od -An -tu4 -j4 -N4 "promoted/pg_wal/$next" | tr -d ' ')
address=$(od -An -tx8 -j8 -N8 "promoted/pg_wal/$next" | sed 's/^[ 0]*//')
echo "the first page of $next has the address $address and the timeline $timeline"
[ "$address $timeline" = '4000000 1' ] || { echo 'CHANGED: the segment is not recycled under its own number'; exit 1; }
