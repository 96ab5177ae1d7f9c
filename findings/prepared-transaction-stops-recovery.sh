#!/usr/bin/env bash
#
# PostgreSQL 18.6: point-in-time recovery from a complete archive fails with an error about a removed segment, if a
# transaction is in the prepared state and a timeline switch follows in the same WAL segment.
#
# Recovery fetches that segment only from the later timeline, whose file also has the earlier WAL. At the target, it
# rereads the PREPARE record from pg_wal under the name of the timeline that it was replaying. The archive has no file of
# that name, so recovery_target_timeline = 'current' does not help. Copy the later file to that name and start again.
#
# Seen:
#   FATAL:  requested WAL segment pg_wal/000000010000000000000003 has already been removed
#   the archive has: 000000010000000000000003.partial 000000020000000000000003
#   after the copy, the prepared transaction is: pending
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
sql() { psql -XqAt -v ON_ERROR_STOP=1 -c "$1"; }
start() { "$server/pg_ctl" -D "$1" -l "$1.log" -t 120 start >/dev/null; }
stop() { "$server/pg_ctl" -D "$1" -t 120 -m "$2" stop >/dev/null; }
# wait_for COMMAND...: until the command succeeds, for two minutes at most.
wait_for() {
    local deadline=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: never came true: $*"; exit 1; }
        sleep 0.2
    done
}

"$server/initdb" -D primary -U postgres -A trust --no-sync >initdb.log
mkdir archive
cat >>primary/postgresql.conf <<END
listen_addresses = ''
unix_socket_directories = '$work'
max_prepared_transactions = 1
archive_mode = on
archive_command = 'cp %p $work/archive/%f'
restore_command = 'cp $work/archive/%f %p'
END
start primary
pg_basebackup -D restored --no-sync --checkpoint=fast
sql "begin; create table t (); prepare transaction 'pending'"
earlier=$(sql "select pg_walfile_name(pg_create_restore_point('target'))")
later=00000002${earlier:8}
sql 'create table flushes_the_target ()'

# A failover begins timeline 2 in the same segment.
stop primary immediate
touch primary/standby.signal
start primary
sql 'select pg_promote()' >/dev/null
sql "commit prepared 'pending'"
sql 'select pg_switch_wal()' >/dev/null
wait_for test -e "archive/$later"
stop primary fast

cat >>restored/postgresql.conf <<END
archive_mode = off
hot_standby = off
recovery_target_name = 'target'
recovery_target_action = 'promote'
END
touch restored/recovery.signal
start restored 2>/dev/null || true
wait_for test ! -e restored/postmaster.pid
grep -o "FATAL: .*$earlier has already been removed" restored.log || { echo 'CHANGED: another result'; exit 1; }
echo 'the archive has:' $(cd archive && ls ./*"${earlier:8}"* | cut -c 3- | grep -v backup)

cp "archive/$later" "restored/pg_wal/$earlier"
start restored
wait_for pg_isready
prepared=$(sql 'select gid from pg_prepared_xacts')
echo "after the copy, the prepared transaction is: $prepared"
[ "$prepared" = pending ] || { echo 'CHANGED: the copy does not help'; exit 1; }
