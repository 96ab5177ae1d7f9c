#!/usr/bin/env bash
#
# PgBouncer 1.18.0: a user that is removed from auth_file is not looked up with auth_query until PgBouncer is restarted.
#
# auth_query is documented to run for any user that auth_file does not list. To change from a list of passwords to
# lookups, one therefore removes the lines and runs RELOAD. However, PgBouncer keeps every user that the file has ever
# had, and only clears the password. The correct password of such a user is then rejected.
#
# Seen, for a login with the correct password:
#   listed in auth_file: admitted
#   never listed: admitted
#   removed, after RELOAD: rejected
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
listen_addresses = '127.0.0.1'
unix_socket_directories = '$work'
END
start data

apt-get -q download pgbouncer=1.18.0-1+deb12u1 libc-ares2 libevent-2.1-7 >/dev/null
for file in *.deb; do dpkg-deb -x "$file" pgbouncer; done

sql 5501 "create role listed login password 'secret'; create role unlisted login password 'secret'"
cat >pgbouncer.ini <<END
[databases]
postgres = host=127.0.0.1 port=5501
[pgbouncer]
listen_port = 6432
unix_socket_dir = $work
auth_type = scram-sha-256
auth_file = $work/users
auth_user = postgres
admin_users = postgres
END
printf '"%s" "secret"\n' postgres listed >users
export PGPASSWORD=secret
LD_LIBRARY_PATH=$(echo "$work"/pgbouncer/usr/lib/*-linux-gnu) pgbouncer/usr/sbin/pgbouncer pgbouncer.ini 2>pgbouncer.log &
bouncer=$!
trap 'kill "$bouncer"; wait "$bouncer" || true; stop_and_remove' EXIT
admin() { psql -XqAt -p 6432 -d pgbouncer -c "$1"; }
until admin 'show version' >/dev/null 2>&1; do kill -0 "$bouncer"; sleep 0.2; done

login() { if PGUSER=$1 sql 6432 'select 1' >/dev/null 2>&1; then echo admitted; else echo rejected; fi; }
listed=$(login listed)
unlisted=$(login unlisted)
echo '"postgres" "secret"' >users
admin 'reload'
removed=$(login listed)
echo "listed in auth_file: $listed"
echo "never listed: $unlisted"
echo "removed, after RELOAD: $removed"
[ "$listed $unlisted $removed" = 'admitted admitted rejected' ] || { echo 'CHANGED: the logins have other results'; exit 1; }
