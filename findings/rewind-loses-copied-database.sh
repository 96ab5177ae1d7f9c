#!/usr/bin/env bash
#
# PostgreSQL 18.6: after pg_rewind, a database that the new primary has copied as files can be empty or have wrong rows.
#
# The WAL record of CREATE DATABASE ... STRATEGY FILE_COPY has no content, and only tells recovery to copy the template.
# pg_rewind copies the new database correctly, but also gives the template its present state. The rewound server then
# replays that record, and replaces the database with a copy of that state. It starts, and streams without an error.
#
# Seen:
#   changed template: 1000 rows on the primary, more on the rewound standby
#   dropped template: 1000 rows on the primary, and the rewound standby cannot read the database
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

"$server/initdb" -D primary -U postgres -A trust --no-sync --data-checksums >initdb.log
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
wal_keep_size = 1GB
unix_socket_directories = '$work'
END
start primary
for template in changed dropped; do
    sql 5501 "create database $template"
    PGDATABASE=$template sql 5501 'create table orders as select generate_series(1, 1000)'
done
"$server/pg_basebackup" -p 5501 -D successor -c fast -R --no-sync
echo 'port = 5502' >>successor/postgresql.conf
start successor
"$server/pg_ctl" -D successor -t 120 promote >/dev/null
sql 5501 'create table diverged ()'
"$server/pg_ctl" -D primary -t 120 stop >/dev/null

for template in changed dropped; do
    sql 5502 "create database of_$template template $template strategy file_copy"
done
PGDATABASE=changed sql 5502 'insert into orders select generate_series(1, 1000)'
sql 5502 'drop database dropped'

"$server/pg_rewind" -D primary --source-server 'port=5502' -R --no-sync 2>rewind.log
echo 'port = 5501' >>primary/postgresql.conf
start primary
wait_for 5501 "select pg_last_wal_replay_lsn() >= '$(sql 5502 'select pg_current_wal_flush_lsn()')'"

count() { PGDATABASE=$2 sql "$1" 'select count(*) from orders' 2>/dev/null; }
if [ "$(count 5501 of_changed)" -le 1000 ] || count 5501 of_dropped >/dev/null; then
    echo 'CHANGED: the rewound standby has one of the databases'
    exit 1
fi
echo "changed template: $(count 5502 of_changed) rows on the primary, more on the rewound standby"
echo "dropped template: $(count 5502 of_dropped) rows on the primary, and the rewound standby cannot read the database"
