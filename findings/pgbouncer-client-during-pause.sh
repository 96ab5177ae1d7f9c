#!/usr/bin/env bash
#
# PgBouncer 1.18.0: one client that connects during a PAUSE can make all clients wait 15 seconds after the RESUME.
#
# The usual way to move clients to another server without errors is to run PAUSE, change the host in the configuration,
# and run RELOAD and RESUME. Clients normally continue immediately. However, a RELOAD with a new host also discards the
# cached parameters that the server reports at login. When the next client connects, PgBouncer logs in to the server to
# fetch them, and then aborts that login because it is paused. It counts the aborted login as a server failure, so after
# RESUME it opens no new connection until server_login_retry (15 seconds) has passed.
#
# Seen, as the time from RESUME to the first answer:
#   nobody connected during the pause: 0 s
#   one client did: 14 s
#
# Needs micromamba, to install PostgreSQL from conda-forge, and apt-get on Debian 12. Do not run it as root.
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

"$server/initdb" -D data -U postgres -A trust --no-sync >initdb.log
cat >>data/postgresql.conf <<END
port = 5501
listen_addresses = '127.0.0.1, 127.0.0.2'
unix_socket_directories = '$work'
END
start data

apt-get -q download pgbouncer=1.18.0-1+deb12u1 libc-ares2 libevent-2.1-7 >/dev/null
for file in *.deb; do dpkg-deb -x "$file" pgbouncer; done

# One server under two addresses is enough: PgBouncer sees a new host.
configure() {
    cat >pgbouncer.ini <<END
[databases]
postgres = host=$1 port=5501
[pgbouncer]
listen_port = 6432
unix_socket_dir = $work
auth_type = trust
auth_file = $work/users
admin_users = postgres
pool_mode = transaction
END
}
echo '"postgres" ""' >users
configure 127.0.0.1
LD_LIBRARY_PATH=$(echo "$work"/pgbouncer/usr/lib/*-linux-gnu) pgbouncer/usr/sbin/pgbouncer pgbouncer.ini 2>pgbouncer.log &
bouncer=$!
trap 'kill "$bouncer"; wait "$bouncer" || true; stop_and_remove' EXIT
admin() { psql -XqAt -p 6432 -d pgbouncer -c "$1"; }
until admin 'show version' >/dev/null 2>&1; do kill -0 "$bouncer"; sleep 0.2; done

# move HOST [newcomer]: leads the clients to HOST and sets took to the seconds that it takes.
move() {
    sql 6432 'select 1' >/dev/null # so that PgBouncer knows the server
    admin 'pause postgres'
    configure "$1"
    admin 'reload'
    if [ "${2-}" = newcomer ]; then
        sql 6432 'select 1' >/dev/null &
        newcomer=$!
        sleep 2
    fi
    local resumed=$SECONDS
    admin 'resume postgres'
    sql 6432 'select 1' >/dev/null
    took=$((SECONDS - resumed))
    [ "${2-}" != newcomer ] || wait "$newcomer"
}

move 127.0.0.2
quiet=$took
echo "nobody connected during the pause: $quiet s"
move 127.0.0.1 newcomer
echo "one client did: $took s"
[ "$took" -ge $((quiet + 8)) ] || { echo 'CHANGED: the clients go on at once'; exit 1; }
