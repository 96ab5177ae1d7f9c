#!/bin/bash
# Installs PostgreSQL's regression tests from Debian's source package in a cache directory if necessary, and prints that
# directory for testenv.Provide. It has these entries:
#
#   tests   the directory src/test/regress, with the libraries that its tests load
#   bin     the programs of the same minor release, on which the expected results depend
#
# The system's installation is not changed. If this release of Debian has another major version, the output is empty, and
# the test is skipped.
set -euo pipefail

# Later versions create tablespaces throughout their tests, which a recovery beside a running server cannot replay.
readonly major=15

# Under root the servers run as another user, who cannot enter root's home directory.
if ((EUID == 0)); then XDG_CACHE_HOME=/var/cache; fi
umask 022

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" regress
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

if [[ ! -x /usr/lib/postgresql/$major/bin/postgres ]]; then
  say "PostgreSQL $major is not installed from Debian's packages, so its regression tests are skipped"
  exit 0
fi

# from_source DIRECTORY: unpacks the tests and the server, which uses the system's libraries.
from_source() (
  local installed=usr/lib/postgresql/$major package
  mkdir -p "$1/apt" "$1/tests" && cd "$1/apt" || exit
  printf "%s $(find_mirror) $(source /etc/os-release && echo "$VERSION_CODENAME") main\n" deb deb-src >sources.list
  private_apt "$PWD" update || exit
  private_apt "$PWD" source --download-only "postgresql-$major" || exit
  private_apt "$PWD" download postgresql{,-client,-server-dev}-$major || exit
  for package in *.deb; do dpkg-deb --extract "$package" .. || exit; done
  tar -xf ./*.orig.tar.* -C ../tests --strip-components=4 --wildcards '*/src/test/regress' || exit
  cd .. && rm -r apt || exit
  gcc -shared -fPIC -D_GNU_SOURCE -I "usr/include/postgresql/$major/server" -o tests/regress.so tests/regress.c || exit
  cp "$installed"/lib/{autoinc.so,refint.so,pgxs/src/test/regress/pg_regress} tests || exit
  ln -s "$installed/bin" bin
)

name=$major-$(date +%Y-%m)
provide "$name" from_source
echo "$cache/$name"
