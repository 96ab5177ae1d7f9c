#!/usr/bin/env bash
#
# PostgreSQL 18.6: a value that is out of range prevents the start if the parameter is PostgreSQL's own. If a preloaded
# library defines it, the server starts with the library's default, and not with the value that it had before.
#
# The files are read before the library is loaded, so the value is first stored as a placeholder, and its later rejection
# is only a warning. A reload does not set pending_restart either, and pg_file_settings has the same error as for a valid
# value that awaits a restart. A tool that leaves such parameters to the next start therefore never sees a failure.
#
# Seen:
#   50 after a reload: value 1000, pending_restart f, setting could not be applied
#   2000 after a reload: value 1000, pending_restart t, setting could not be applied
#   50 after a restart: value 5000, pending_restart f, setting could not be applied
#   max_connections = 0: the server does not start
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
ctl() { "$server/pg_ctl" -D data -l server.log -t 120 "$@" >/dev/null 2>&1; }
set_size() { echo "pg_stat_statements.max = $1" >data/size.conf; }

# expect WHEN STATE: compares the state of the parameter in a new session. A reload is asynchronous, hence the retries.
expect() {
    local state deadline=$((SECONDS + 30))
    while true; do
        state=$(psql -XqAt -v ON_ERROR_STOP=1 -c "
            select format('value %s, pending_restart %s, %s', s.setting, s.pending_restart, f.error)
            from pg_settings s join pg_file_settings f using (name) where name = 'pg_stat_statements.max'")
        [ "$state" != "$2, setting could not be applied" ] || break
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: $1: $state"; exit 1; }
        sleep 0.2
    done
    echo "$1: $state"
}

"$server/initdb" -D data -U postgres -A trust --no-sync --locale=C >initdb.log
cat >>data/postgresql.conf <<END
listen_addresses = ''
unix_socket_directories = '$work'
shared_preload_libraries = 'pg_stat_statements'
include 'size.conf'
END
set_size 1000
ctl start

set_size 50
ctl reload
timeout 30 sh -c 'until grep -q "50 is outside the valid range" server.log; do sleep 0.2; done'
expect '50 after a reload' 'value 1000, pending_restart f'
set_size 2000
ctl reload
expect '2000 after a reload' 'value 1000, pending_restart t'
set_size 50
ctl restart || { echo 'CHANGED: the invalid value prevents the start'; exit 1; }
expect '50 after a restart' 'value 5000, pending_restart f'

echo 'max_connections = 0' >data/size.conf
! ctl restart || { echo 'CHANGED: the server starts with an invalid parameter of its own'; exit 1; }
echo 'max_connections = 0: the server does not start'
