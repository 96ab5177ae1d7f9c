#!/usr/bin/env bash
#
# PostgreSQL 19rc1: REPACK (CONCURRENTLY) waits for transactions in other databases.
#
# CREATE INDEX CONCURRENTLY waits only for transactions in its own database. REPACK (CONCURRENTLY), however, captures
# changes with logical decoding, which can start only after every open transaction on the server that has written data
# has ended. One such transaction in another database can therefore block it indefinitely.
#
# Seen, while a transaction stays open in the database "other":
#   create index concurrently: done
#   repack (concurrently): waits for the transaction of database other
# and when that transaction has ended:
#   repack (concurrently): done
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

"$server/initdb" -D data -U postgres -A trust --no-sync >initdb.log
cat >>data/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
start data
sql 5501 'create database other'
sql 5501 'create table items (id int primary key, word text)'
sql 5501 "insert into items select n, 'word' from generate_series(1, 1000) n"

# A transaction that has an ID, as any that has written; it ends when the pipe is closed.
mkfifo session
psql -XqAt -p 5501 -d other <session >/dev/null &
exec 3>session
echo 'begin; select pg_current_xact_id();' >&3
wait_for 5501 "select exists (select from pg_stat_activity where datname = 'other' and backend_xid is not null)"

sql 5501 'create index concurrently on items (word)'
echo 'create index concurrently: done'

sql 5501 'repack (concurrently) items' 3>&- &
repack=$!
# Whoever waits for the end of a transaction asks for a lock on its ID.
wait_for 5501 "select exists (select from pg_locks waiting join pg_stat_activity holder
    on waiting.transactionid = holder.backend_xid
    where not waiting.granted and holder.datname = 'other')"
sleep 3
kill -0 "$repack" 2>/dev/null || { echo 'CHANGED: repack did not wait'; exit 1; }
echo 'repack (concurrently): waits for the transaction of database other'

exec 3>&-
wait "$repack"
echo 'repack (concurrently): done'
