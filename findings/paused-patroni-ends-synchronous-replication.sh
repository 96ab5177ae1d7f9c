#!/usr/bin/env bash
#
# Patroni 4.1.5 with PostgreSQL 18.6: a paused cluster switches from synchronous to asynchronous replication when
# Patroni is stopped on the standby, although the standby keeps streaming.
#
# After `patronictl pause`, Patroni does not start or stop the servers, and can itself be stopped, for example for an
# upgrade. However, Patroni on the leader continues to choose the synchronous standby, and considers a standby lost when
# its key in etcd has expired (ttl). Commits then wait for no standby, so acknowledged commits may be lost if the
# primary's host fails during the maintenance. To keep the setting unchanged during a pause, stop Patroni on the leader
# first.
#
# Seen:
#   before the pause                      synchronous_standby_names: "b"   b: streaming, sync
#   paused, Patroni of b stopped          synchronous_standby_names: "b"   b: streaming, sync
#   when the key of b has expired         synchronous_standby_names: ""   b: streaming, async
#
# Needs root and apt-get on Debian. These versions come from Debian's suite sid.
set -euo pipefail

programs=/usr/lib/postgresql/18/bin
if [ ! -x "$programs/postgres" ] || [ "$(id -u)" = 0 ]; then
    exec "$(dirname "$0")/with-debian-postgresql.sh" 18 "$0" patroni python3-dnspython python3-etcd etcd-server
fi

work=$(mktemp -d)
stop_and_remove() {
    # shellcheck disable=SC2046 # each is a process of this script
    kill $(jobs -p) 2>"$work/stop.log" || true
    for file in "$work"/*/postmaster.pid; do
        [ ! -e "$file" ] || "$programs/pg_ctl" -D "${file%/*}" -m immediate stop >"$work/stop.log" 2>&1 || true
    done
    wait
    rm -rf "$work"
}
trap stop_and_remove EXIT
cd "$work"

export HOME=$work PATH=$programs:$PATH PGUSER=postgres PGDATABASE=postgres
postgres --version
patroni --version

store=127.0.0.1:5579
etcd --data-dir etcd --listen-client-urls "http://$store" --advertise-client-urls "http://$store" \
    --listen-peer-urls http://127.0.0.1:5580 --initial-advertise-peer-urls http://127.0.0.1:5580 \
    --initial-cluster default=http://127.0.0.1:5580 >etcd.log 2>&1 &
# member NAME PORT: starts Patroni, which makes the server.
member() {
    cat >"$1.yml" <<END
scope: finding
name: $1
restapi: {listen: "127.0.0.1:$(($2 + 100))", connect_address: "127.0.0.1:$(($2 + 100))"}
etcd3: {hosts: "$store"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 3, synchronous_mode: true}
  initdb: [no-sync]
postgresql:
  listen: "127.0.0.1:$2"
  connect_address: "127.0.0.1:$2"
  data_dir: $work/$1
  bin_dir: $programs
  use_unix_socket: true
  use_unix_socket_repl: true
  pgpass: $work/$1.pass
  parameters: {unix_socket_directories: $work}
  pg_hba: [local all all trust, host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
  authentication: {superuser: {username: postgres, password: x}, replication: {username: replicator, password: x}}
END
    patroni "$1.yml" >"$1.log" 2>&1 &
}
names() { psql -XAtqh "$work" -p 5501 -c 'show synchronous_standby_names'; }
standby() { psql -XAtqh "$work" -p 5501 -c "select application_name || ': ' || state || ', ' || sync_state from pg_stat_replication"; }
# wait_for COMMAND: until it succeeds, for two minutes at most.
wait_for() {
    local deadline=$((SECONDS + 120))
    until "$@" 2>>wait.log; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "CHANGED: never came true: $*"; tail -n 5 a.log b.log; exit 1; }
        sleep 0.5
    done
}
report() { printf '%-37s synchronous_standby_names: "%s"   %s\n' "$1" "$(names | tr -d '"')" "$(standby)"; }

is_primary() { [ "$(psql -XAtqh "$work" -p 5501 -c 'select not pg_is_in_recovery()')" = t ]; }
is_synchronous() { [ "$(standby)" = 'b: streaming, sync' ]; }
is_asynchronous() { [ "$(standby)" = 'b: streaming, async' ]; }

member a 5501
wait_for is_primary
member b 5502
patroni_of_b=$!
wait_for is_synchronous
report 'before the pause'

patronictl -c a.yml pause --wait >pause.log
sleep 5 # patronictl waits for 3 seconds only
kill "$patroni_of_b"
wait "$patroni_of_b" || true
report 'paused, Patroni of b stopped'
wait_for is_asynchronous
report 'when the key of b has expired'
[ -z "$(names)" ] || { echo "CHANGED: commits wait for $(names)"; exit 1; }
