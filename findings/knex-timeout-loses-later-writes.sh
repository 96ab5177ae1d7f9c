#!/usr/bin/env bash
#
# Knex 3.3.0 with node-postgres 8.23.1 and PostgreSQL 18.6: after query_timeout has expired in a transaction, later
# writes of the application succeed, but are never committed.
#
# The timeout only rejects the promise: the statement keeps running, and the connection stays open. Knex's ROLLBACK is
# queued behind that statement. If its own timeout expires there, node-postgres removes it from the queue, unsent. Knex
# returns the connection to the pool all the same, so its next users run in the abandoned transaction. Their writes are
# lost when the connection closes. If one of them commits instead, that also commits the transaction that had failed.
#
# Here, the statement waits for a lock for more than twice the timeout.
#
# Seen:
#   then an insertion: the transaction: Query read timeout; the later write: succeeded; rows in the end: none
#   then a transaction: the transaction: Query read timeout; the later write: succeeded; rows in the end: failed, later
#
# Needs npm, Node.js, and micromamba to install PostgreSQL from conda-forge. Do not run it as root.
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

# In this home, micromamba and npm leave no traces that outlive the script.
HOME=$work MAMBA_ROOT_PREFIX=$work/micromamba \
    micromamba create -y -p "$work/postgresql" -c conda-forge postgresql=18.6 >install.log
HOME=$work npm install --prefix "$work" --ignore-scripts --no-audit --no-fund knex@3.3.0 pg@8.23.1 >>install.log
export PATH=$server:$PATH PGHOST=$work PGUSER=postgres PGDATABASE=postgres LC_ALL=C

initdb -D data -U postgres -A trust -E UTF8 --no-sync >initdb.log
pg_ctl -D data -l server.log -o "-k $work -c listen_addresses=" -t 120 start >/dev/null
postgres --version

cat >application.js <<'END'
const { Client } = require("pg");
const knex = require("knex")({ client: "pg", connection: { query_timeout: 2000 } }); // the pool has its defaults
const outcome = (promise) => promise.then(() => "succeeded", (error) => error.message.split(" - ").pop());

async function main() {
  const other = new Client();
  await other.connect();
  await other.query("DROP TABLE IF EXISTS items; CREATE TABLE items (name text); SELECT pg_advisory_lock(1)");

  const first = await outcome(knex.transaction(async (transaction) => {
    await transaction("items").insert({ name: "failed" });
    await transaction.raw("SELECT pg_advisory_xact_lock(1)");
  }));
  await other.query("SELECT pg_advisory_unlock(1)");

  const write = (database) => database("items").insert({ name: "later" });
  const later = await outcome(process.argv[2] === "a transaction" ? knex.transaction(write) : write(knex));
  await knex.destroy();

  const { rows } = await other.query("SELECT coalesce(string_agg(name, ', ' ORDER BY name), 'none') AS names FROM items");
  console.log(`the transaction: ${first}; the later write: ${later}; rows in the end: ${rows[0].names}`);
  await other.end();
}
main();
END
insertion=$(node application.js 'an insertion') transaction=$(node application.js 'a transaction')
echo "then an insertion: $insertion"
echo "then a transaction: $transaction"

reported='the transaction: Query read timeout; the later write: succeeded; rows in the end:'
[ "$insertion" = "$reported none" ] || { echo 'CHANGED: the later write is no longer lost silently'; exit 1; }
[ "$transaction" = "$reported failed, later" ] || { echo 'CHANGED: the failed transaction is no longer committed'; exit 1; }
