#!/usr/bin/env bash
#
# PostgreSQL 18.6: with summarize_wal and archiving, the promotion of an idle standby takes up to 30 seconds. Also seen
# with 17.10.
#
# Before the last segment of the old timeline is renamed to .partial, the startup process waits until it is summarized.
# An idle summarizer doubles its sleep up to 30 seconds, and the startup process does not wake it. The log shows only a
# pause after "archive recovery complete". A reload during the wait ends it.
#
# Seen:
#   three seconds after pg_promote(), the startup process waits for: WalSummaryReady
#   promoted within a second of a reload: t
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

initdb -D primary -U postgres -A trust --no-sync >initdb.log
cat >>primary/postgresql.conf <<END
port = 5501
listen_addresses = ''
unix_socket_directories = '$work'
summarize_wal = on
archive_mode = on
archive_command = 'true'
END
start primary
pg_basebackup -p 5501 -c fast -R -D standby
echo 'port = 5502' >>standby/postgresql.conf
start standby

sleep 27 # the summarizer has now begun a long sleep
sql 5501 'create table t ()'
pg_ctl -D primary -m immediate stop >/dev/null
sql 5502 'select pg_promote(false)' >/dev/null
sleep 3
event=$(sql 5502 "select wait_event from pg_stat_activity where backend_type = 'startup'")
echo "three seconds after pg_promote(), the startup process waits for: $event"
[ "$event" = WalSummaryReady ] || { echo 'CHANGED: the promotion does not wait for the summarizer'; exit 1; }
sql 5502 'select pg_reload_conf()' >/dev/null
sleep 1
echo "promoted within a second of a reload: $(sql 5502 'select not pg_is_in_recovery()')"
