#!/usr/bin/env bash
#
# repmgr 5.5.0 with PostgreSQL 18.6: a paused repmgrd promotes its standby if the standby was restarted just before the
# primary became unreachable.
#
# `repmgr service pause` disables failover during maintenance. The pause flag is stored in each server's shared memory,
# and in a file from which repmgrd restores it when it reconnects after a server restart. However, repmgrd detects the
# restart only at its next check. If the primary does not respond at that moment, repmgrd finds no flag and promotes the
# standby. In a rolling restart of a paused cluster, wait until `repmgr service status` shows all nodes as paused again
# before you restart the primary.
#
# Seen:
#   paused, the primary is away                 b in recovery: t
#   paused, b restarted, the primary is away    b in recovery: f
#
# Needs root and apt-get on Debian. These versions come from Debian's suite sid.
set -euo pipefail

programs=/usr/lib/postgresql/18/bin
if [ ! -x "$programs/repmgrd" ] || [ "$(id -u)" = 0 ]; then
    exec "$(dirname "$0")/with-debian-postgresql.sh" 18 "$0" postgresql-18-repmgr
fi

work=$(mktemp -d)
stop_and_remove() {
    # shellcheck disable=SC2046 # each is a process of this script
    kill $(jobs -p) 2>"$work/stop.log" || true
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$programs/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" 2>&1 || true
    done
    wait
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

export HOME=$work PATH=$programs:$PATH PGUSER=postgres PGDATABASE=postgres
postgres --version
repmgr --version

# configure NAME NUMBER: repmgrd looks every 5 seconds, and gives a primary up that does not answer for 2 seconds.
configure() {
    cat >"$1.conf" <<END
node_id=$2
node_name='$1'
conninfo='host=$work port=550$2 user=postgres dbname=postgres connect_timeout=2'
data_directory='$work/$1'
pg_bindir='$programs'
failover=automatic
promote_command='$programs/repmgr -f $work/$1.conf standby promote'
follow_command='true'
monitor_interval_secs=5
reconnect_attempts=2
reconnect_interval=1
repmgrd_pid_file='$work/$1.pid'
END
}
start() { pg_ctl -D "$1" -w -l "$1.log" -o "-p 550$2" "${3:-start}" >ctl.log; }
in_recovery() { psql -XAtqh "$work" -p 5502 -c 'select pg_is_in_recovery()'; }

configure a 1
configure b 2
initdb -D a -U postgres -A trust -N --no-locale >initdb.log
printf "%s\n" "shared_preload_libraries = 'repmgr'" "unix_socket_directories = '$work'" "listen_addresses = ''" >>a/postgresql.conf
start a 1
repmgr -f a.conf primary register >register.log 2>&1
repmgr -f b.conf -h "$work" -p 5501 -U postgres -d postgres standby clone --fast-checkpoint >clone.log 2>&1
start b 2
repmgr -f b.conf standby register --wait-sync=20 >register.log 2>&1
repmgrd -f a.conf --daemonize=false >repmgrd-a.log 2>&1 &
repmgrd -f b.conf --daemonize=false >repmgrd-b.log 2>&1 &
sleep 3
repmgr -f a.conf service pause

# away SECONDS: the primary does not answer for that long.
away() {
    pg_ctl -D a -m fast -w stop >ctl.log
    sleep "$1"
}
away 12
echo "paused, the primary is away                 b in recovery: $(in_recovery)"
[ "$(in_recovery)" = t ] || { echo 'CHANGED: a paused repmgrd promotes at any time'; exit 1; }
start a 1
sleep 12 # both repmgrd have connected again
start b 2 restart
away 12
echo "paused, b restarted, the primary is away    b in recovery: $(in_recovery)"
[ "$(in_recovery)" = f ] || { echo 'CHANGED: the standby was not promoted'; exit 1; }
