#!/usr/bin/env bash
#
# PostgreSQL 18.6: pg_ctl restart repeats the options of the previous server without the double quotes within them. A
# server that was started with a quoted name in search_path then resolves names in another schema, without any warning.
#
# The postmaster writes each argument to postmaster.opts between double quotes, and does not escape those inside it.
# pg_ctl passes that text to a shell.
#
# Seen:
#   after the start: search_path is "Sales", and the table is in Sales
#   after the restart: search_path is Sales, and the table is in sales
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
    [ ! -e "$work/data/postmaster.pid" ] || "$server/pg_ctl" -D "$work/data" -m immediate stop >"$work/stop.log" || true
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

# In this home, micromamba leaves no traces that outlive the script.
HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=18.6 >install.log
export PATH=$server:$PATH PGHOST=$work PGUSER=postgres PGDATABASE=postgres LC_ALL=C
sql() { psql -XqAt -v ON_ERROR_STOP=1 -c "$1"; }
observe() { echo "search_path is $(sql 'SHOW search_path'), and the table is in $(sql 'SELECT schema FROM orders')"; }

initdb -D data -U postgres -A trust --no-sync >initdb.log
printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '$work'" >>data/postgresql.conf
pg_ctl -D data -l server.log -t 120 -o "-c search_path='\"Sales\"'" start >/dev/null
for schema in Sales sales; do
    sql "CREATE SCHEMA \"$schema\"; CREATE TABLE \"$schema\".orders AS SELECT '$schema' AS schema"
done
before=$(observe)
pg_ctl -D data -l server.log -t 120 restart >/dev/null
after=$(observe)

echo "PostgreSQL $(sql 'SHOW server_version')"
echo "after the start: $before"
echo "after the restart: $after"
if [[ $before != 'search_path is "Sales", and the table is in Sales' || $after != 'search_path is Sales, and the table is in sales' ]]; then
    echo 'CHANGED: the restart no longer removes the quotes'
    exit 1
fi
