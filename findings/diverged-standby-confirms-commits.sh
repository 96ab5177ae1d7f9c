#!/usr/bin/env bash
#
# PostgreSQL 18.6: after a failover, a synchronous standby that is ahead of the new primary confirms commits that it
# does not have. After a crash it even streams, and still lacks them.
#
# On connecting, a standby reports its replayed WAL as flushed, before it detects that its WAL has diverged from the
# primary's. The primary accepts that position and acknowledges the waiting commits. If this primary is then lost, those
# commits are lost too, despite synchronous replication.
#
# By then the standby has the history file of the new timeline. If it crashes and restarts, it replays all its local
# WAL, even beyond the switchpoint, and continues with the primary's WAL from the position that it has reached. No error
# shows that it lacks the primary's WAL between the switchpoint and that position.
#
# This can happen without any operator error, because a standby may be ahead with WAL that was never acknowledged to a
# client. Run pg_rewind on such a standby before it connects. Add any other standby to synchronous_standby_names only
# when it streams on the primary's timeline (received_tli in its pg_stat_wal_receiver).
#
# Seen:
#   old primary: the client gets no answer, one of two standbys has its rows
#   the other standby is promoted, and a client commits: it waits
#   the standby that is ahead connects: the commit is acknowledged
#   the synchronous standby has the row: f
#   its log: new timeline 2 forked off current database system timeline 1 before current
#   recovery point ...
#   it crashes and starts again: it streams on timeline 2
#   the synchronous standby has the row: f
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
    wait # for clients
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
stop() { "$server/pg_ctl" -D "$1" -t 120 -m "$2" stop >/dev/null; }
# wait_for PORT QUERY: until the query answers t, for two minutes at most.
wait_for() {
    local deadline=$((SECONDS + 120))
    until [ "$(sql "$1" "$2")" = t ]; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: never came true: $2"; exit 1; }
        sleep 0.2
    done
}
# commits_wait_for PORT STANDBYS: sets synchronous_standby_names.
commits_wait_for() {
    sql "$1" "alter system set synchronous_standby_names = '$2'"
    sql "$1" 'select pg_reload_conf()' >/dev/null
}
look_for_row() {
    sleep 2
    has=$(sql 5503 "select exists (select from rows where row = 'acknowledged')")
    echo "the synchronous standby has the row: $has"
    [ "$has" = f ] || { echo 'CHANGED: it has what it confirmed'; exit 1; }
}
waiting="select exists (select from pg_stat_activity where wait_event = 'SyncRep')"

"$server/initdb" -D a -U postgres -A trust --no-sync >initdb.log
cat >>a/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
start a
sql 5501 'create table rows (row text)'
for standby in b:5502 c:5503; do
    name=${standby%:*}
    pg_basebackup -p 5501 -D "$name" --no-sync --checkpoint=fast
    cat >>"$name/postgresql.conf" <<END
port = ${standby#*:}
primary_conninfo = 'host=$work port=5501 user=postgres application_name=$name'
END
    touch "$name/standby.signal"
    start "$name"
done
commits_wait_for 5501 'ANY 2 (b, c)'
wait_for 5501 "select count(*) = 2 from pg_stat_replication where state = 'streaming'"

sql 5501 "insert into rows values ('acknowledged before')"

# Standby b is away, so that a large insert waits on the primary while c has it already.
stop b fast
sql 5501 "insert into rows select 'never acknowledged' from generate_series(1, 20000)" 2>client.log &
wait_for 5501 "$waiting"
wait_for 5501 'select replay_lsn = pg_current_wal_lsn() from pg_stat_replication'
stop c immediate
stop a immediate
! wait $! || { echo 'CHANGED: the client got an answer'; exit 1; }
echo 'old primary: the client gets no answer, one of two standbys has its rows'

# b has everything that was ever acknowledged, and becomes the primary.
start b
commits_wait_for 5502 'ANY 1 (a, c)'
sql 5502 'select pg_promote()' >/dev/null
sql 5502 "insert into rows values ('acknowledged')" &
client=$!
wait_for 5502 "$waiting"
sleep 2
kill -0 "$client"
echo 'the other standby is promoted, and a client commits: it waits'

echo "primary_conninfo = 'host=$work port=5502 user=postgres application_name=c'" >>c/postgresql.conf
start c
wait_for 5502 "select not exists (select from pg_stat_activity where wait_event = 'SyncRep')"
wait "$client"
echo 'the standby that is ahead connects: the commit is acknowledged'
look_for_row
echo "its log: $(grep -m 1 -o 'new timeline .*' c.log)"

stop c immediate
start c
wait_for 5503 "select status = 'streaming' and received_tli = 2 from pg_stat_wal_receiver"
echo 'it crashes and starts again: it streams on timeline 2'
look_for_row
