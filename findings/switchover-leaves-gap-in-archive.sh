#!/usr/bin/env bash
#
# PostgreSQL 18.6: after a clean switchover, WAL that the old primary had not yet archived is never archived, although
# both servers have it and the archive is available again.
#
# While the archive is unavailable, segments accumulate on the primary (.ready). The standby receives the same segments
# and, with archive_mode = on, marks them as archived (.done). After its promotion it archives only new segments. The
# old primary keeps its .ready files, but runs no archiver as a standby. The archive therefore has a gap that no
# recovery can cross, and pg_stat_archiver on the new primary shows no failure.
#
# Seen:
#   waiting on the old primary: 000000010000000000000002 000000010000000000000003
#   the new primary has archived its own WAL; its failures: 0
#   000000010000000000000002: in the archive no, on the old primary ready, on the new one done
#   000000010000000000000003: in the archive no, on the old primary ready, on the new one done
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

"$server/initdb" -D old -U postgres -A trust --no-sync >initdb.log
mkdir archive
cat >>old/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
wal_keep_size = '1GB'
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
END
cp -a old new
# follow DIRECTORY PORT: makes a stopped server a standby of the one at PORT.
follow() {
    echo "primary_conninfo = 'host=$work port=$2 user=postgres'" >>"$1/postgresql.conf"
    touch "$1/standby.signal"
}
echo 'port = 5502' >>new/postgresql.conf
follow new 5501
start old
start new
streams="select exists (select from pg_stat_replication where state = 'streaming')"
wait_for 5501 "$streams"

# fill PORT: writes something, ends the segment, and prints its name.
fill() { sql "$1" 'create table if not exists t (n int); insert into t values (1)' 2>/dev/null && sql "$1" 'select pg_walfile_name(pg_switch_wal())'; }
wait_for 5501 "select last_archived_wal is not distinct from '$(fill 5501)' from pg_stat_archiver"

mv archive unreachable
waiting=("$(fill 5501)" "$(fill 5501)")
echo "waiting on the old primary: ${waiting[*]}"

# The switchover: a clean shutdown, after which the standby has all WAL.
"$server/pg_ctl" -D old -t 120 stop >/dev/null
mv unreachable archive
"$server/pg_ctl" -D new -t 120 promote >/dev/null
follow old 5502
start old
wait_for 5502 "$streams"
wait_for 5502 "select last_archived_wal is not distinct from '$(fill 5502)' from pg_stat_archiver"
failures=$(sql 5502 'select failed_count from pg_stat_archiver')
echo "the new primary has archived its own WAL; its failures: $failures"

for segment in "${waiting[@]}"; do
    archived=no
    [ ! -e "archive/$segment" ] || archived=yes
    old=$(echo old/pg_wal/archive_status/"$segment".*) new=$(echo new/pg_wal/archive_status/"$segment".*)
    echo "$segment: in the archive $archived, on the old primary ${old##*.}, on the new one ${new##*.}"
    [ "$archived $failures ${old##*.} ${new##*.}" = 'no 0 ready done' ] || { echo 'CHANGED: the gap is closed or reported'; exit 1; }
done
