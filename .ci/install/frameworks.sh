#!/bin/bash
# Installs the frameworks of examples/guides/frameworks.md in the user's cache directory if necessary, and prints the
# directory for testenv.Provide. It has these links:
#
#   python               Django and psycopg, from conda-forge; missing without micromamba, mamba or conda
#   ruby                 a program that runs Ruby with Rails and Puma, from Debian 13
#   node, node_modules   Knex and node-postgres, from npm
#   java, jars           the JDBC driver and HikariCP, from Debian 13
#
# Debian 12's Rails no longer gets updates from its authors. Gitea has its own script.
set -euo pipefail

readonly release=trixie
readonly python_packages=(python=3.11 django=5.2.9 psycopg=3.3.3)
readonly node_packages=(knex@3.3.0 pg@8.23.1)
readonly debian_packages=(ruby-railties ruby-activerecord ruby-pg puma libpostgresql-jdbc-java libhikaricp-java)

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" frameworks
source "$(dirname "${BASH_SOURCE[0]}")/debian.sh"

# from_release DIRECTORY PACKAGE...: unpacks packages and their dependencies in DIRECTORY/root, and writes bin/ruby.
from_release() {
  local apt=$1/apt root=$1/root package
  mkdir -p "$apt" "$1/bin"
  echo "deb $(find_mirror) $release main" >"$apt/sources.list"
  download_packages "$apt" "${@:2}" || return
  from_debian "$apt/patchelf" patchelf || return
  for package in "$apt"/archives/*.deb; do
    dpkg-deb --extract "$package" "$root" || return
  done
  relink "$apt/patchelf" "$root" "$root/usr/bin/ruby" "$1/ruby" || return
  rm -r "$apt"

  # Ruby's own search paths are absolute.
  local libraries=("$root"/usr/lib/{ruby/vendor_ruby,*/ruby/vendor_ruby/[0-9]*,ruby/[0-9]*,*/ruby/[0-9]*})
  local gems=("$root"/usr/{{share,lib/*}/rubygems-integration/*,lib/ruby/gems/*})
  (IFS=: && printf '#!/bin/sh\nRUBYLIB=%q GEM_PATH=%q exec %q "$@"\n' "${libraries[*]}" "${gems[*]}" "$1/ruby") \
    >"$1/bin/ruby"
  chmod +x "$1/bin/ruby"
  "$1/bin/ruby" -e 'require "rails"; require "pg"; require "puma"'
}

provide "$(name_of "$release" "${debian_packages[@]}")" from_release "${debian_packages[@]}"
ln -sfn "$(name_of "$release" "${debian_packages[@]}")/bin/ruby" "$cache/ruby"
ln -sfn "$(name_of "$release" "${debian_packages[@]}")/root/usr/share/java" "$cache/jars"

type -P javac >/dev/null || { say "javac is missing; run .ci/install/prerequisites.sh --integration as root"; exit 1; }
ln -sfn "$(type -P java)" "$cache/java"

provide_npm
provide "$(name_of "${node_packages[@]}")" from_npm "${node_packages[@]}"
ln -sfn "$(type -P node)" "$cache/node"
ln -sfn "$(name_of "${node_packages[@]}")/lib/node_modules" "$cache/node_modules"

if [[ $conda ]]; then
  provide "$(name_of "${python_packages[@]}")" from_conda "${python_packages[@]}"
  ln -sfn "$(name_of "${python_packages[@]}")/bin/python" "$cache/python"
else
  say "micromamba is missing, so Django is skipped; install it to test Django"
fi
echo "$cache"
