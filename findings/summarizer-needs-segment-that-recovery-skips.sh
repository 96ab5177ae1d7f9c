#!/usr/bin/env bash
#
# PostgreSQL 17.10: a standby that crosses a timeline switch from the archive replays everything, but its WAL summarizer
# fails with an error at the switch, on every retry. The standby then removes no WAL.
#
# Recovery reads the segment with the switchpoint from the later timeline, whose file also has the earlier WAL. The
# summarizer opens the file of the earlier timeline, which the standby never fetched. Copy the later file to that name.
#
# Seen:
#   replayed rows: 1
#   ERROR:  requested WAL segment pg_wal/000000010000000000000002 has already been removed
#   oldest segment after ten switches and a restartpoint: 000000010000000000000001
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
stop() { "$server/pg_ctl" -D "$1" -t 120 stop >/dev/null; }

# The standby is a copy of the stopped server, and reads only the archive.
cp -a first standby
start first
sql 5501 'create table t (n int)'
sql 5501 'select pg_switch_wal()' >/dev/null
sql 5501 'insert into t values (1)'
wait_for 5501 'select archived_count > 0 from pg_stat_archiver'

# A crash and a promotion begin timeline 2 in the middle of a segment.
"$server/pg_ctl" -D first -m immediate stop >/dev/null
touch first/standby.signal
start first
sql 5501 'select pg_promote()' >/dev/null
for _ in $(seq 10); do
    sql 5501 checkpoint
    last=$(sql 5501 'select pg_walfile_name(pg_switch_wal() - 1)')
done
wait_for 5501 "select last_archived_wal = '$last' from pg_stat_archiver"
redo=$(sql 5501 'select redo_lsn from pg_control_checkpoint()')

printf '%s\n' 'port = 5502' 'summarize_wal = on' >>standby/postgresql.conf
touch standby/standby.signal
start standby
wait_for 5502 "select pg_last_wal_replay_lsn() > '$redo'"
echo "replayed rows: $(sql 5502 'select count(*) from t')"
failed="from pg_stat_activity where wait_event = 'WalSummarizerError'"
wait_for 5502 "select count(*) = 1 $failed"
sleep 25 # two retries
sql 5502 checkpoint
grep -o 'ERROR: .*WAL segment.*' standby.log | uniq -c | awk '$1 >= 3' | grep -o 'ERROR.*' ||
    { echo 'CHANGED: the error is not repeated'; exit 1; }
oldest=$(sql 5502 "select min(name) from pg_ls_waldir() where length(name) = 24")
echo "oldest segment after ten switches and a restartpoint: $oldest"
[[ $oldest == 00000001* ]] || { echo 'CHANGED: the old WAL was removed'; exit 1; }
