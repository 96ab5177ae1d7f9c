#!/bin/bash
# Checks an installed package of ram with the system's PostgreSQL: it forms a cluster of three nodes on loopback
# addresses, writes a row, switches over, and reads the row. It runs as root in a system that is discarded afterwards.
set -euo pipefail
cd "$(mktemp -d)"

version=$(PATH=$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH postgres --version | sed -E 's/^[^0-9]*([0-9]+).*/\1/')
sed -E "s/^( *version = )[0-9]+/\1$version/" /usr/share/doc/ram/examples/quickstart.hcl >cluster.hcl

await_health() { timeout 120 sh -c 'until ramctrl health; do sleep 1; done'; }

ramctrl dev up cluster.hcl
eval "$(ramctrl dev env cluster.hcl)"
ramctrl apply cluster.hcl --auto-approve
await_health
ramctrl connect psql -- -c 'CREATE TABLE smoke AS SELECT 42 AS answer'
ramctrl switchover --to b --auto-approve
await_health
[[ $(ramctrl connect psql --node b -- -Atc 'SELECT answer, pg_is_in_recovery() FROM smoke') == '42|f' ]]
ramctrl dev down cluster.hcl
echo "$(. /etc/os-release && echo "$PRETTY_NAME"), $(uname -m), PostgreSQL $version: passed"
