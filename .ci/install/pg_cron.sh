#!/bin/bash
# Copies the newest PostgreSQL from Debian's packages to a cache directory if necessary, adds pg_cron to the copy, and
# prints its program directory for testenv.Provide. The system's installation is not changed. Without such
# an installation the output is empty, and the test of pg_cron is skipped.
set -euo pipefail

# Under root the servers run as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" pg_cron

server=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres | sort -V | tail -n1)
if [[ ! -x $server ]]; then
  say "PostgreSQL is not installed from Debian's packages, so pg_cron is skipped"
  exit 0
fi
release=$("$server" --version | cut -d' ' -f3)
major=${release%%[.a-z]*}

# PostgreSQL finds its libraries and shared files relative to its programs, if the tree keeps its layout.
copy_with_cron() {
  from_debian "$1" "postgresql-$major-cron" &&
    cp -a --parents "/usr/lib/postgresql/$major" "/usr/share/postgresql/$major" "$1"
}

provide "$release" copy_with_cron
echo "$cache/$release/usr/lib/postgresql/$major/bin"
