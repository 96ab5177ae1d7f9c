#!/bin/bash
# Tests the instructions in the README of examples/docker with a real Docker: start the cluster, write, kill the
# primary's container, write again, and restart the node at another address. It then stops the primary's container,
# whose PostgreSQL must shut down cleanly.
#
# Docker runs in its own network, PID and mount namespaces, so the host is unaffected. The base images are built from
# Debian's packages and the host's Go, because a test machine may have no access to an image registry.
#
#   .ci/systems/containers.sh          needs root, and gets debootstrap from Debian's packages
#   ROUNDS=10 .ci/systems/containers.sh
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly rounds=${ROUNDS:-1} release=trixie download_timeout=600 # seconds to download the packages
readonly control_groups=ram-containers-$$

say() { echo "containers: $*"; }

fail() {
  say "$*" >&2
  compose logs --no-color --tail 40 >&2 || true
  exit 1
}

# prepare creates a root directory for Docker, and an archive of the image debian:13-slim.
prepare() {
  local mirror
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sort -u | head -n1)
  [[ $mirror ]] || { echo "apt has no source of Debian's packages"; return 1; }
  type -P debootstrap >/dev/null || DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends debootstrap
  debootstrap --variant=minbase "$release" "$root" "$mirror"
  chroot "$root" apt-get clean
  cp /etc/apt/apt.conf.d/* "$root/etc/apt/apt.conf.d/" 2>/dev/null || true
  tar -c -C "$root" -f "$work/debian.tar" .
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # prevents services from starting
  chmod +x "$root/usr/sbin/policy-rc.d"
  DEBIAN_FRONTEND=noninteractive chroot "$root" apt-get -q install -y --no-install-recommends \
    docker.io docker-cli docker-compose iptables slirp4netns postgresql-client curl
}

# start_docker starts Docker in new namespaces, whose first process is $init.
start_docker() {
  mkdir -p "$root/src" "$work/docker"
  cp -a examples/docker "$work/example" # the test edits the spec
  cp /etc/resolv.conf "$root/etc/"
  export root work control_groups
  unshare --mount --net --pid --ipc --fork --kill-child bash -euc '
    ip link set lo up
    mount --bind "$root" "$root"
    mount -t proc proc "$root/proc"
    mount -t sysfs sysfs "$root/sys"
    mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
    mount --rbind /dev "$root/dev"
    mount -t tmpfs tmpfs "$root/run"
    mount --bind . "$root/src"
    mount --bind "$work/example" "$root/src/examples/docker"
    mkdir -p "$root/var/lib/docker"
    mount --bind "$work/docker" "$root/var/lib/docker"
    # With chroot, a command meant for a container would get the root directory of this machine.
    cd "$root"
    pivot_root . mnt
    cd /
    umount --lazy /mnt
    # This shell stays as process 1, to reap the orphaned processes of Docker.
    dockerd --cgroup-parent "/$control_groups" || exit 1
  ' >"$work/dockerd.log" 2>&1 &
  docker=$!
  for _ in $(seq 100); do
    init=$(pgrep -P "$docker" | head -n1) || true
    [[ ! $init ]] || break
    sleep 0.1
  done
  # Provide outbound connectivity without changing the host's network.
  unshare --mount bash -euc '
    mount -t proc proc "$0/proc"
    mount --rbind /dev "$0/dev"
    exec chroot "$0" slirp4netns --configure --disable-host-loopback "$1" tap0
  ' "$root" "$init" >"$work/slirp.log" 2>&1 &
  network=$!
  for _ in $(seq 300); do
    inside docker info >/dev/null 2>&1 && return
    kill -0 "$docker" 2>/dev/null || return 1
    sleep 0.1
  done
  return 1
}

# inside COMMAND...: runs the command in Docker's namespaces.
inside() { nsenter -t "$init" -m -n -p -i -- "$@"; }

compose() { inside env BUILDX_GIT_INFO=false docker compose --progress quiet -f /src/examples/docker/compose.yaml "$@"; }

# on NODE COMMAND...: runs the command in a node's container.
on() {
  local node=$1
  shift
  inside docker exec "ram-$node-1" "$@"
}

# query PORT SQL: runs a query through the load balancer, from outside the containers.
query() { inside env PGPASSWORD=secret PGCONNECT_TIMEOUT=3 timeout 10 psql -h 127.0.0.1 -p "$1" -U app -d app -qAtc "$2"; }

# await SECONDS WHAT COMMAND...
await() {
  local deadline=$((SECONDS + $1)) what=$2
  shift 2
  until "$@" >"$work/answer" 2>&1; do
    ((SECONDS < deadline)) || { cat "$work/answer" >&2; fail "$what"; }
    sleep 0.1
  done
}

primary() { on "$1" ramctrl status -o json | sed -nE 's/^ *"primary": *"([a-z]*)".*/\1/p'; }

address() { inside docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "ram-$1-1"; }

# take_address ADDRESS: makes another container occupy a node's previous address. Docker assigns the lowest free one.
take_address() {
  local n
  for n in 1 2 3; do
    inside docker run -d --name "ram-other$n-1" --network ram_default --entrypoint sleep ram infinity >/dev/null
    [[ $(address "other$n") != "$1" ]] || return 0
  done
  fail "no other container gets the address $1"
}

free_addresses() { inside sh -c 'docker rm -f $(docker ps -q --filter name=ram-other)' >/dev/null; }

is_back() { on "$1" ramctrl health && has_rows "$1" "$2"; }

has_rows() { [[ $(on "$1" psql -h /var/lib/ram/run -U postgres -d app -Atc 'select count(*) from t') == "$2" ]]; }

leaves_nothing() { [[ ! $(inside docker ps -aq)$(inside docker volume ls -q)$(inside docker network ls -q --filter name=ram_) ]]; }

# declare_application adds a role with an encrypted password and a database to the cluster block, which the nodes watch.
declare_application() {
  local password
  password=$(echo secret | inside docker exec -i ram-b-1 ramctrl secrets encrypt) || return
  {
    sed '$d' examples/docker/cluster.hcl
    printf '  role "app" {\n    login    = true\n    password = "%s"\n  }\n  database "app" { owner = "app" }\n}\n' "$password"
  } >"$work/next.hcl"
  chmod 0644 "$work/next.hcl"
  mv "$work/next.hcl" "$work/example/cluster.hcl"
}

# story runs the scenario from the README.
story() {
  local first second third other before began
  cp -p examples/docker/cluster.hcl "$work/example/" # each round has a new cluster, with another key
  compose up -d >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the containers do not start"; }
  await 120 "the cluster is not formed" on b ramctrl health
  first=$(primary b)
  declare_application || fail "the role and the database cannot be added to the spec"
  await 60 "no writes through the load balancer" query 5000 'create table t (n int primary key)'
  query 5000 'insert into t values (1) on conflict do nothing'
  await 10 "no reads through the load balancer" query 5001 'select 1 / (select count(*) from t where pg_is_in_recovery())'
  await 30 "Prometheus does not see the primary" eval "inside curl -s '127.0.0.1:9090/api/v1/query?query=sum(ramd_postgresql_primary)' | grep -q '\"1\"\]'"

  before=$(address "$first")
  inside docker kill "ram-$first-1" >/dev/null
  began=$(date +%s%3N)
  await 30 "nobody takes over" query 5000 'insert into t values (2) on conflict do nothing'
  say "node $first was killed, and writes went on after $(($(date +%s%3N) - began)) ms"

  take_address "$before"
  inside docker restart "ram-$first-1" >/dev/null
  await 60 "node $first does not come back" is_back "$first" 2
  free_addresses

  second=$(primary "$first")
  began=$(date +%s%3N)
  inside docker stop -t 10 "ram-$second-1" >/dev/null
  say "node $first came back at another address, and node $second was stopped within $(($(date +%s%3N) - began)) ms"
  [[ $(inside docker inspect -f '{{.State.ExitCode}}' "ram-$second-1") == 0 ]] || fail "ramd of node $second was killed"
  await 30 "nobody takes over from a node that was stopped" query 5000 'insert into t values (3) on conflict do nothing'
  inside docker start "ram-$second-1" >/dev/null
  await 60 "node $second does not come back" is_back "$second" 3
  on "$second" grep -q 'database system was shut down at' /var/lib/ram/postgresql.log || fail "PostgreSQL of node $second was not shut down in order"

  third=$(primary "$first")
  before=$(address "$third")
  inside docker network disconnect ram_default "ram-$third-1"
  await 30 "nobody takes over from a node that was cut off" query 5000 'insert into t values (4) on conflict do nothing'
  take_address "$before"
  inside docker network connect --alias "$third" ram_default "ram-$third-1"
  began=$(date +%s%3N)
  await 60 "node $third does not come back at another address" is_back "$third" 4
  say "node $third was cut off, and is a standby $(($(date +%s%3N) - began)) ms after it was connected again, at another address"
  free_addresses

  compose down -v >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the containers do not stop"; }
  leaves_nothing || fail "something is left of the containers"
}

clean_up() {
  for pid in "${network:-}" "${init:-}"; do [[ ! $pid ]] || kill -9 "$pid" 2>/dev/null || true; done
  wait 2>/dev/null # suppresses the messages about killed jobs
  # The last processes of a control group take a moment to exit.
  for _ in $(seq 50); do
    find /sys/fs/cgroup -depth -type d -path "*/$control_groups*" -exec rmdir {} + 2>/dev/null || true
    [[ $(find /sys/fs/cgroup -type d -name "$control_groups") ]] || break
    sleep 0.1
  done
  rm -rf --one-file-system "$work"
}

# import_images creates the Dockerfile's base images.
import_images() {
  inside docker import -c 'ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin' - debian:13-slim <"$work/debian.tar"
  tar -r -f "$work/debian.tar" -C "$(go env GOROOT)" --transform 's,^\.,./usr/local/go,' .
  tar -r -f "$work/debian.tar" -C / ./etc/ssl/certs/ca-certificates.crt
  inside docker import -c 'ENV PATH=/usr/local/go/bin:/usr/sbin:/usr/bin' -c "ENV GOPROXY=$(go env GOPROXY)" - golang:1.26-trixie <"$work/debian.tar"
  rm "$work/debian.tar"
}

main() {
  ((EUID == 0)) || { say "only root can start Docker"; return 1; }
  work=$(mktemp -d)
  root=$work/root
  trap clean_up EXIT
  export -f prepare
  export root work release
  if ! timeout "$download_timeout" bash -c prepare >"$work/log" 2>&1; then
    say "could not install Docker within $download_timeout s: $(tail -n1 "$work/log")"
    return 1
  fi
  start_docker || { tail -n 20 "$work/dockerd.log" >&2; say "Docker does not start"; return 1; }
  import_images >/dev/null
  compose build >"$work/log" 2>&1 || { cat "$work/log" >&2; say "the images cannot be built"; return 1; }
  say "the images are built after $SECONDS s"
  for ((round = 1; round <= rounds; round++)); do
    story
    say "passed $round of $rounds after $SECONDS s"
  done
}

main "$@"
