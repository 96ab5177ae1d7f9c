#!/usr/bin/env bash
#
# PostgreSQL 18.6: ALTER EXTENSION pg_stat_statements UPDATE silently undoes a GRANT and a REVOKE.
#
# Its scripts drop the view and the functions, and create them again with the extension's own privileges. pg_upgrade
# keeps the privileges, but then recommends this statement. Repeat the GRANT and the REVOKE after it.
#
# Seen:
#   version 1.10, everyone can read the view: f
#   version 1.10, role monitor can reset the statistics: t
#   after the update, everyone can read the view: t
#   after the update, role monitor can reset the statistics: f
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
# expect WHAT RESULT EXPECTED
expect() {
    echo "$1: $2"
    [ "$2" = "$3" ] || { echo "CHANGED: expected $3"; exit 1; }
}

"$server/initdb" -D data -U postgres -A trust --no-sync >initdb.log
cat >>data/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
END
start data
can_read() { sql 5501 "select has_table_privilege('public', 'pg_stat_statements', 'select')"; }
can_reset() { sql 5501 "select has_function_privilege('monitor', 'pg_stat_statements_reset'::regproc, 'execute')"; }

# This is the version of PostgreSQL 15 and 16.
sql 5501 "create extension pg_stat_statements version '1.10';
    create role monitor;
    revoke select on pg_stat_statements from public;
    grant execute on function pg_stat_statements_reset to monitor"
expect 'version 1.10, everyone can read the view' "$(can_read)" f
expect 'version 1.10, role monitor can reset the statistics' "$(can_reset)" t

messages=$(sql 5501 'alter extension pg_stat_statements update' 2>&1)
[ -z "$messages" ] || { echo "CHANGED: the update reports: $messages"; exit 1; }
expect 'after the update, everyone can read the view' "$(can_read)" t
expect 'after the update, role monitor can reset the statistics' "$(can_reset)" f
