#!/bin/bash
# Installs PostgreSQL's client drivers in the user's cache directory if necessary, and prints the directory for
# testenv.Provide. It has these links:
#
#   node, node_modules   node-postgres, two major versions of postgres.js, and pg-logical-replication, from npm
#   java, jdbc.jar       Debian's JDBC driver
#   python               psycopg and asyncpg from conda-forge; missing without micromamba, mamba or conda
#
# Debian 12's asyncpg cannot choose among hosts. The drivers for Go are in go.mod.
set -euo pipefail

readonly node_drivers=(pg@8.23.1 postgres@3.4.7 postgres4@npm:postgres@4.3.0 pg-logical-replication@2.7.0)
readonly python_drivers=(python=3.11 psycopg=3.3.3 asyncpg=0.31.0)

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" drivers

provide_npm
provide "$(name_of "${node_drivers[@]}")" from_npm "${node_drivers[@]}"
ln -sfn "$(type -P node)" "$cache/node"
ln -sfn "$(name_of "${node_drivers[@]}")/lib/node_modules" "$cache/node_modules"

type -P javac >/dev/null || { say "javac is missing; run .ci/install/prerequisites.sh --integration as root"; exit 1; }
provide jdbc from_debian libpostgresql-jdbc-java
ln -sfn "$(type -P java)" "$cache/java"
ln -sfn jdbc/usr/share/java/postgresql.jar "$cache/jdbc.jar"

if [[ $conda ]]; then
  provide "$(name_of "${python_drivers[@]}")" from_conda "${python_drivers[@]}"
  ln -sfn "$(name_of "${python_drivers[@]}")/bin/python" "$cache/python"
else
  say "micromamba is missing, so psycopg and asyncpg are skipped; install it to test them"
fi
echo "$cache"
