#!/usr/bin/env bash
#
# PostgreSQL 18.6: a database that is moved to another tablespace during pg_basebackup can be missing from the backup.
#
# pg_basebackup copies the tablespaces first, and the data directory last. A database that leaves the data directory in
# between is in neither. Its WAL record has no content, and only tells recovery to copy the old directory. The backup
# succeeds, pg_verifybackup accepts it, and the restored server starts.
#
# Seen:
#   pg_basebackup and pg_verifybackup have succeeded
#   original: 100000 rows
#   restored: the database cannot be read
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

"$server/initdb" -D primary -U postgres -A trust --no-sync >initdb.log
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
start primary
mkdir space
sql 5501 "create tablespace space location '$work/space'"
sql 5501 'create database shop'
PGDATABASE=shop sql 5501 "create table orders as select repeat('x', 200) from generate_series(1, 100000)"

"$server/pg_basebackup" -p 5501 -D restored -T "$work/space=$work/restored-space" -c fast --max-rate 2M --no-sync &
backup=$!
wait_for 5501 'select exists (select from pg_stat_progress_basebackup where tablespaces_streamed = 1)'
sql 5501 'alter database shop set tablespace space'
wait "$backup"
"$server/pg_verifybackup" --quiet restored
echo 'pg_basebackup and pg_verifybackup have succeeded'

echo 'port = 5502' >>restored/postgresql.conf
start restored
echo "original: $(PGDATABASE=shop sql 5501 'select count(*) from orders') rows"
if rows=$(PGDATABASE=shop sql 5502 'select count(*) from orders' 2>/dev/null) && [ "$rows" = 100000 ]; then
    echo 'CHANGED: the restored server has the database'
    exit 1
fi
echo 'restored: the database cannot be read'
