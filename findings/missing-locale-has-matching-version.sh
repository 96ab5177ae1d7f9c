#!/usr/bin/env bash
#
# PostgreSQL 18.6: pg_collation_actual_version returns the recorded version for a libc collation whose locale is not
# installed. A comparison of the two versions therefore finds nothing on a host on which the collation cannot be used.
#
# For libc, the actual version is that of glibc as a whole, and the function does not load the locale. A standby on a
# host without the locale passes the check, and fails at the first comparison of two strings.
#
# Seen:
#   with the locale: versions match: t; comparison: t
#   without the locale: versions match: t; comparison: ERROR:  could not create locale "xx_XX.utf8": No such file or directory
#
# Needs micromamba, to install PostgreSQL from conda-forge, and glibc's /usr/lib/locale/C.utf8. Do not run it as root.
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
observe() {
    echo "versions match: $(sql "SELECT collversion = pg_collation_actual_version(oid) FROM pg_collation
        WHERE collname = 'words'"); comparison: $(sql "SELECT 'a' < 'b' COLLATE words" 2>&1 | head -1)"
}

mkdir locales
cp -rL /usr/lib/locale/C.utf8 locales/xx_XX.utf8
initdb -D data -U postgres -A trust -E UTF8 --no-sync >initdb.log
printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '$work'" >>data/postgresql.conf
LOCPATH=$work/locales pg_ctl -D data -l server.log -t 120 start >/dev/null
sql "CREATE COLLATION words (locale = 'xx_XX.utf8')"
before=$(observe)
pg_ctl -D data -l server.log -t 120 restart >/dev/null
after=$(observe)

echo "PostgreSQL $(sql 'SHOW server_version')"
echo "with the locale: $before"
echo "without the locale: $after"
if [[ $before != 'versions match: t; comparison: t' || $after != 'versions match: t; comparison: ERROR:  could not create locale'* ]]; then
    echo 'CHANGED: the versions no longer match, or the comparison no longer fails'
    exit 1
fi
