#!/usr/bin/env bash
#
# PostgreSQL 19rc1: idle_replication_slot_timeout on the primary invalidates a logical slot on a standby, although that
# slot is in use and the standby has no such timeout.
#
# With wal_level = replica, version 19 writes the WAL needed for logical decoding only while the primary itself has a
# valid logical slot. When the timeout invalidates the last one, at a checkpoint, the primary reverts to replica-level
# WAL, and every logical slot on its standbys is invalidated. A new slot on the primary does not restore them. This
# cannot happen with wal_level = logical.
#
# Seen:
#   before the checkpoint   wal: logical   primary_slot: valid          standby_slot: valid
#   after the checkpoint    wal: replica   primary_slot: idle_timeout   standby_slot: wal_level_insufficient
#   with a new slot         wal: logical   primary_slot: idle_timeout   standby_slot: wal_level_insufficient
#
# Needs root and apt-get on Debian. If Debian's PostgreSQL 19 is installed, it also runs as an unprivileged user.
set -euo pipefail

server=/usr/lib/postgresql/19/bin
[ -x "$server/postgres" ] || exec "$(dirname "$0")/with-debian-postgresql.sh" 19 "$0"
"$server/postgres" --version

work=$(mktemp -d)
stop_and_remove() {
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$server/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" || true
    done
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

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
hot_standby_feedback = on
primary_conninfo = 'host=$work port=5501 user=postgres'
END
# Nothing runs yet, so that a plain copy makes a good standby.
cp -a primary standby
echo 'port = 5502' >>standby/postgresql.conf
touch standby/standby.signal
start primary
start standby

report() {
    local slot="coalesce(invalidation_reason, 'valid') from pg_replication_slots where slot_name"
    printf '%-23s wal: %s   primary_slot: %-12s   standby_slot: %s\n' "$1" "$(sql 5501 'show effective_wal_level')" \
        "$(sql 5501 "select $slot = 'primary_slot'")" "$(sql 5502 "select $slot = 'standby_slot'")"
}

sql 5501 "select pg_create_logical_replication_slot('primary_slot', 'test_decoding')" >/dev/null
wait_for 5502 "select current_setting('effective_wal_level') = 'logical'"
# A standby can only finish a slot when the primary reports its running transactions.
sql 5502 "select pg_create_logical_replication_slot('standby_slot', 'test_decoding')" >/dev/null &
while kill -0 $! 2>/dev/null; do sql 5501 'select pg_log_standby_snapshot()' >/dev/null; sleep 0.5; done
wait $!
report 'before the checkpoint'

# Only the primary gets a timeout. The standby's slot is read right before it strikes.
sql 5501 "alter system set idle_replication_slot_timeout = '1s'"
sql 5501 'select pg_reload_conf()' >/dev/null
sleep 2
sql 5502 "select count(*) from pg_logical_slot_get_changes('standby_slot', null, null)" >/dev/null
sql 5501 'checkpoint'
wait_for 5502 "select current_setting('effective_wal_level') = 'replica'"
report 'after the checkpoint'

sql 5501 "select pg_create_logical_replication_slot('new_slot', 'test_decoding')" >/dev/null
wait_for 5502 "select current_setting('effective_wal_level') = 'logical'"
report 'with a new slot'

reason=$(sql 5502 "select invalidation_reason from pg_replication_slots where slot_name = 'standby_slot'")
[ "$reason" = wal_level_insufficient ] || { echo "CHANGED: the standby's slot is ${reason:-valid}"; exit 1; }
