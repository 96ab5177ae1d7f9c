#!/usr/bin/env bash
#
# PostgreSQL 18.6: a standby that once ran without standby.signal can stream again, and confirm commits, although it lacks
# the commits in between. Neither server reports an error.
#
# Such a run writes WAL on the old timeline. With archiving, a shutdown switches to a new segment before its checkpoint,
# so every shutdown checkpoint has the same offset. If the primary restarts before it has left its segment, both servers
# have a checkpoint at the same position. The primary's next record then links to the standby's checkpoint as well as to
# its own. Equal positions on one timeline therefore do not prove equal WAL; compare the records.
#
# Seen:
#   both shutdown checkpoints are at 0/4000028
#   state of the standby: streaming sync
#   rows on the primary: 101
#   rows on the standby: 1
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

stop() { "$server/pg_ctl" -D "$1" -t 120 stop >/dev/null; }
# expect WHAT RESULT EXPECTED
expect() {
    echo "$1: $2"
    [ "$2" = "$3" ] || { echo "CHANGED: expected $3"; exit 1; }
}

"$server/initdb" -D a -U postgres -A trust --no-sync >initdb.log
cat >>a/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
autovacuum = off
wal_keep_size = 1GB
archive_mode = on
archive_command = 'true'
END
start a
# follow: makes the stopped server b a standby of a, and starts it.
follow() {
    printf '%s\n' 'port = 5502' "primary_conninfo = 'host=$work port=5501 user=postgres'" >b/postgresql.auto.conf
    touch b/standby.signal
    start b
}
catch_up() { wait_for 5502 "select pg_last_wal_replay_lsn() >= '$(sql 5501 'select pg_current_wal_flush_lsn()')'"; }
pg_basebackup -p 5501 -D b --checkpoint fast --no-sync
follow

checkpoint_of() { pg_controldata "$1" | sed -n 's/^Latest checkpoint location: *//p'; }

sql 5501 'create table earlier (n int); create table later (n int)'
catch_up
stop b
rm b/standby.signal
start b
stop b

for n in {1..100}; do sql 5501 "insert into earlier values ($n)"; done
stop a
[ "$(checkpoint_of a)" = "$(checkpoint_of b)" ] || { echo 'CHANGED: the checkpoints have different positions'; exit 1; }
echo "both shutdown checkpoints are at $(checkpoint_of a)"

printf '%s\n' "synchronous_standby_names = '*'" 'synchronous_commit = remote_apply' >>a/postgresql.conf
start a
follow
wait_for 5501 "select exists (select from pg_stat_replication where state = 'streaming' and sync_state = 'sync')"
sql 5501 'insert into later values (1)'
expect 'state of the standby' "$(sql 5501 "select state || ' ' || sync_state from pg_stat_replication")" 'streaming sync'
rows='select count(*) from (table earlier union all table later)'
expect 'rows on the primary' "$(sql 5501 "$rows")" 101
expect 'rows on the standby' "$(sql 5502 "$rows")" 1
