#!/usr/bin/env bash
#
# PostgreSQL 18.6: an incremental backup, combined with pg_combinebackup, contains rows that were deleted before it
# began. pg_verifybackup accepts it. Also seen with 17.10.
#
# VACUUM truncates a table, and COPY extends it again. COPY adds up to 64 pages at once and leaves the last ones empty.
# No WAL record mentions them, so the incremental file omits them. Its header gives the new length of the table, not the
# length to which it was truncated, so pg_combinebackup takes those pages from the full backup.
#
# Seen:
#   rows on the server: 53000; in the restored backup: 54020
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

initdb -D source -U postgres -A trust --no-sync >initdb.log
cat >>source/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
summarize_wal = on
autovacuum = off
END
start source
sql 5501 "create table t (id int, v text default repeat('x', 200)); insert into t select generate_series(1, 100000)"
sql 5501 'vacuum freeze t'
pg_basebackup -p 5501 -c fast -D full

sql 5501 'delete from t where id > 50000'
sql 5501 'vacuum t'
seq 200001 203000 | sql 5501 'copy t (id) from stdin'
pg_basebackup -p 5501 -c fast -D incremental --incremental full/backup_manifest

pg_combinebackup -o restored full incremental
pg_verifybackup -q restored
echo 'port = 5502' >>restored/postgresql.conf
start restored
original=$(sql 5501 'select count(*) from t') restored=$(sql 5502 'select count(*) from t')
echo "rows on the server: $original; in the restored backup: $restored"
[ "$restored" -gt "$original" ] || { echo 'CHANGED: no deleted row has returned'; exit 1; }
