#!/usr/bin/env bash
#
# PostgreSQL 18.6: a synchronous standby with one damaged page of unreplayed WAL is promoted without
# an error, and without the commits that it has confirmed.
#
# Recovery treats the first invalid record as the end of WAL, even though the WAL receiver has flushed
# and confirmed much more. pg_last_wal_receive_lsn(), by which failover managers rank standbys, still
# returns the full position. pg_promote() returns true, and the log has only LOG messages.
#
# Before a promotion, wait until pg_last_wal_replay_lsn() has reached the last complete record below
# the received position, and do not rewind any other node until then.
#
# Seen:
#   5000 rows are committed with a synchronous standby whose replay is paused
#   after the damage, the standby reports that it has received them: t
#   pg_promote() returns: t
#   rows on the new primary: 0
#   warnings and errors in its log: 0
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

HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=18.6 >install.log
export PATH=$server:$PATH PGHOST=$work PGUSER=postgres PGDATABASE=postgres
primary() { psql -XqAt -v ON_ERROR_STOP=1 -p 5501 -c "$1"; }
standby() { psql -XqAt -v ON_ERROR_STOP=1 -p 5502 -c "$1"; }
# expect LABEL WANT GOT
expect() {
    echo "$1: $3"
    [ "$3" = "$2" ] || { echo "CHANGED: expected $2"; exit 1; }
}

initdb -D a -U postgres -A trust --no-sync >initdb.log
printf '%s\n' 'port = 5501' "listen_addresses = ''" "unix_socket_directories = '$work'" >>a/postgresql.conf
pg_ctl -D a -l a.log -t 120 start >/dev/null
primary 'create table rows (n int)'
pg_basebackup -p 5501 -D b --no-sync --checkpoint=fast --write-recovery-conf
echo 'port = 5502' >>b/postgresql.conf
pg_ctl -D b -l b.log -t 120 start >/dev/null
echo "synchronous_standby_names = '*'" >>a/postgresql.conf
pg_ctl -D a -l a.log -t 120 restart >/dev/null
primary 'create table replayed ()' # returns once the standby streams

standby 'select pg_wal_replay_pause()' >/dev/null
primary 'select pg_switch_wal()' >/dev/null
primary 'create table filler as select generate_series(1, 50000)' # beyond what recovery has prefetched
primary 'select pg_switch_wal()' >/dev/null
primary 'insert into rows select generate_series(1, 5000)'
end=$(primary 'select pg_current_wal_flush_lsn()')
segment=$(primary "select pg_walfile_name('$end')")
primary 'create table confirmed ()'
echo '5000 rows are committed with a synchronous standby whose replay is paused'

dd if=/dev/zero of="b/pg_wal/$segment" bs=8192 seek=2 count=1 conv=notrunc status=none
pg_ctl -D a -m immediate stop >/dev/null
expect 'after the damage, the standby reports that it has received them' t \
    "$(standby "select pg_last_wal_receive_lsn() >= '$end'")"
expect 'pg_promote() returns' t "$(standby 'select pg_promote(wait_seconds => 120)')"
expect 'rows on the new primary' 0 "$(standby 'select count(*) from rows')"
expect 'warnings and errors in its log' 0 "$(grep -cE '(WARNING|ERROR|PANIC):' b.log || true)"
