#!/bin/bash
# Installs a cluster from the deb package, as described in the README, on three machines with systemd and a private
# network. It then restarts, upgrades, reboots and removes ram on the primary's machine. PostgreSQL must keep running
# except during the reboot and the removal, and a load balancer's connections must never be refused. Both must
# begin with a switchover.
#
#   .ci/service.sh             needs root on Debian with PostgreSQL; gets systemd-container from Debian's packages
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly data=/var/lib/ram/orders/a
readonly network=ram-service-$$
declare -A address=([a]=10.77.2.1 [b]=10.77.2.2 [c]=10.77.2.3) machine=() init=()

say() { echo "service: $SECONDS s: $*"; }

fail() {
  say "$*" >&2
  on a journalctl --no-pager -q -u ramd@orders 2>/dev/null | grep -v left-over | tail -n 40 >&2 || true
  exit 1
}

# make_root creates the machines' root directory as an overlay of the host's, with all installed packages but no enabled
# services. The host's own files are not modified.
make_root() {
  mount -t tmpfs -o mode=755 tmpfs "$work"
  mkdir -p "$root" "$work"/base/{changed,overlay}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$work/base/changed,workdir=$work/base/overlay" "$root"
  find "$root/etc/systemd/system" -mindepth 1 -delete
  rm -rf "$root"/etc/{fstab,ram} "$root"/var/{lib/ram,log/journal}
  mkdir -p "$root"/etc/systemd/system "$root/tmp"
}

# install_package installs ram as a user would.
install_package() {
  cp bin/packages/ram_*.deb "$root/root/ram.deb"
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # nothing starts before the machine has booted
  chmod +x "$root/usr/sbin/policy-rc.d"
  DEBIAN_FRONTEND=noninteractive chroot "$root" apt-get -q install -y --no-install-recommends /root/ram.deb needrestart
  chroot "$root" sh -c 'cd /root && apt-get -q download postgresql-15'
  rm "$root/usr/sbin/policy-rc.d"
}

# commit_spec moves the spec into a repository, of which each machine gets a copy, and points the service to it.
commit_spec() {
  local git=(git -C "$root/srv/databases" -c user.name=ram -c user.email=ram@example.org -c commit.gpgSign=false)
  mkdir -p "$root/srv/databases"
  mv "$root/etc/ram/orders.hcl" "$root/srv/databases/"
  "${git[@]}" init --quiet --initial-branch=main
  "${git[@]}" add orders.hcl
  "${git[@]}" commit --quiet --message 'Create the cluster'
  chmod -R a+rX "$root/srv/databases"
  printf 'RAMD_GIT_URL=file:///srv/databases\nRAMD_GIT_PATH=orders.hcl\n' >"$root/etc/ram/orders.env"
}

# make_machines gives each machine a copy-on-write root directory, and creates their network.
make_machines() {
  umount "$root"
  ip netns add "$network"
  ip -n "$network" link set lo up
  ip -n "$network" link add bridge type bridge
  ip -n "$network" link set bridge up
  for name in a b c; do
    mkdir -p "$work/$name"/{root,changed,overlay}
    mount -t overlay overlay -o "lowerdir=$work/base/changed:/,upperdir=$work/$name/changed,workdir=$work/$name/overlay" "$work/$name/root"
    tr -d - </proc/sys/kernel/random/uuid >"$work/$name/root/etc/machine-id"
  done
}

# boot MACHINE... boots machines at the same time.
boot() {
  local name
  for name in "$@"; do
    # "ip netns exec" cannot be used, because it hides the control groups.
    nsenter --net="/run/netns/$network" systemd-nspawn -q -D "$work/$name/root" -M "$network-$name" --register=no --keep-unit \
      --network-bridge=bridge -b </dev/null >"$work/console-$name" 2>&1 &
    machine[$name]=$!
  done
  for name in "$@"; do await_boot "$name" || return 1; done
}

await_boot() {
  local name=$1 begun=$SECONDS
  while ((SECONDS - begun < 120)); do
    init[$name]=$(pgrep -P "${machine[$name]}" | head -n1) || true
    # A degraded system has the exit code 1.
    if [[ ${init[$name]} && $(on "$name" systemctl is-system-running 2>/dev/null || true) =~ ^(running|degraded)$ ]]; then
      on "$name" ip address replace "${address[$name]}/24" dev host0
      on "$name" ip link set host0 up
      return
    fi
    sleep 0.2
  done
  say "systemd does not boot here: $(tail -n1 "$work/console-$name") $(on "$name" systemctl list-jobs 2>&1 | head -n5 | paste -sd';' || true)"
  return 1
}

shut_down() {
  kill -s RTMIN+4 "${init[$1]:-${machine[$1]}}"
  wait "${machine[$1]}" || true
  unset "machine[$1]"
}

clean_up() {
  for name in "${!machine[@]}"; do shut_down "$name"; done
  for name in a/root b/root c/root debian .; do umount "$work/$name" 2>/dev/null || true; done
  ip netns del "$network" 2>/dev/null || true
  rm -rf --one-file-system "$work"
}

# on MACHINE COMMAND...
on() {
  local name=$1
  shift
  nsenter -t "${init[$name]}" -a -- "$@"
}

# sql STATEMENT runs the statement as a superuser on machine a.
sql() { on a runuser -u postgres -- psql -qXAt -h "$data/run" -U postgres -c "$1" postgres; }

postmaster() { head -n1 "$work/a/root$data/postgres/postmaster.pid"; }

# undisturbed WHAT COMMAND...: checks that PostgreSQL keeps running during the command, and that every health check
# returns 200. If ramd is killed, one in-flight check may fail.
undisturbed() {
  local what=$1 before responses
  before=$(postmaster)
  shift
  rm -f "$work/a/root/root/done"
  on a sh -c 'until [ -e /root/done ]; do
    curl -s -o /dev/null -w "%{http_code} %{errormsg}\n" --max-time 5 http://10.77.2.1:8080/primary || true
  done' >"$work/responses" &
  sleep 0.5
  "$@" >"$work/command" 2>&1 || { cat "$work/command" >&2; fail "$what failed"; }
  sleep 2
  touch "$work/a/root/root/done"
  wait "$!" || true
  responses=$(sort "$work/responses" | uniq -c | sed 's/^ *//; s/ *$//' | paste -sd';')
  [[ $responses =~ ^${dies:+(1 000 [^;]*;)?}[0-9]+\ 200$ ]] || fail "$what: health checks returned: $responses"
  [[ $(postmaster) == "$before" ]] || fail "$what: PostgreSQL was restarted"
  say "$what: PostgreSQL kept running, and $responses"
}

# responds PATH waits until the health check of machine a succeeds.
responds() { on a curl -s --retry 30 --retry-all-errors --retry-delay 1 -f -o /dev/null "http://10.77.2.1:8080$1"; }

# upgrade_postgres reinstalls Debian's PostgreSQL package, and runs needrestart to restart the services that use
# replaced files.
upgrade_postgres() {
  local ramd
  ramd=$(on a systemctl show -P MainPID ramd@orders)
  on a sh -c 'dpkg -i /root/postgresql-15_*.deb && DEBIAN_FRONTEND=noninteractive needrestart -v -r a'
  [[ $(on a systemctl show -P MainPID ramd@orders) == "$ramd" ]] || { echo "needrestart has restarted ramd"; return 1; }
}

kill_ramd() { on a systemctl kill --kill-who=main --signal="$1" ramd@orders; }

# hang_ramd suspends ramd for longer than the unit's watchdog timeout.
hang_ramd() {
  local pid
  pid=$(on a systemctl show -P MainPID ramd@orders)
  kill_ramd STOP
  for _ in $(seq 100); do
    [[ $(on a systemctl show -P MainPID ramd@orders) == "$pid" ]] || return 0
    sleep 0.1
  done
  echo "systemd does not notice that ramd hangs"
  return 1
}

main() {
  ((EUID == 0)) || fail "only root can boot a machine"
  work=$(mktemp -d)
  root=$work/debian
  trap clean_up EXIT
  type -P systemd systemctl systemd-nspawn >/dev/null ||
    DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends systemd systemd-container dbus >"$work/log" 2>&1 ||
    fail "cannot install systemd: $(tail -n1 "$work/log")"
  make --no-print-directory packages ARCHITECTURES="$(dpkg --print-architecture)"
  make_root
  install_package >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the package cannot be installed"; }
  cat >"$root/etc/ram/orders.hcl" <<'SPEC'
cluster "orders" {
  source "git" {
    url    = "file:///srv/databases"
    branch = "main"
    path   = "orders.hcl"
  }

  postgres {
    version    = 15
    parameters = { shared_buffers = "16MB" }
  }

  node "a" {
    host = "10.77.2.1"
  }

  node "b" {
    host = "10.77.2.2"
  }

  node "c" {
    host = "10.77.2.3"
  }
}
SPEC
  commit_spec
  chroot "$root" ramctrl keygen /etc/ram/orders.key
  mkdir -p "$root/etc/systemd/system/ramd@.service.d"
  printf '[Service]\nWatchdogSec=2s\n' >"$root/etc/systemd/system/ramd@.service.d/soon.conf"
  make_machines
  boot a b c || fail "the machines do not boot"
  for name in a b c; do on "$name" systemctl enable -q --now ramd@orders || fail "the service does not start"; done
  for _ in $(seq 100); do [[ ! -e $work/a/root$data/admin.token ]] || break; sleep 0.1; done
  on a ramctrl source wait --commit "$(on a git -C /srv/databases rev-parse HEAD)" --timeout 3m >"$work/log" 2>&1 ||
    { cat "$work/log" >&2; fail "the commit is not applied; does the unit let ramd run git?"; }
  responds /primary || fail "machine a is not the primary"
  on b curl -s -f -o /dev/null --cacert "${data%/a}/b/ca.crt" https://10.77.2.1:8080/primary || fail "curl does not accept the certificate of machine a"
  # Pass the token in a curl configuration file, to keep it off the command line.
  on b sh -c "printf 'header = \"Authorization: Bearer %s\"' \"\$(cat ${data%/a}/b/admin.token)\" >/root/curlrc"
  on b curl -s -f -o /dev/null -K /root/curlrc --cacert "${data%/a}/b/ca.crt" https://10.77.2.1:8080/api/v1/status || fail "curl is refused with a token and TLS"
  [[ $(on b curl -s -K /root/curlrc http://10.77.2.1:8080/api/v1/status) == *'in clear text'* ]] || fail "a token is accepted without TLS"
  say "three machines have formed a cluster"

  # The unit cannot write below /usr, so the package installs the extension's files. Adding a node in SQL requires the
  # cluster key, which the hosts have.
  sql 'CREATE EXTENSION pgraft' >/dev/null || fail "the extension cannot be installed"
  for _ in $(seq 10); do # on a busy machine, there may be no Raft leader for a moment
    worked=$(sql "SELECT pgraft_is_leader(), pgraft_add_node(4, '10.77.2.4', 5432), pgraft_remove_node(4)") && break
    sleep 1
    sql 'SELECT pgraft_remove_node(4)' >/dev/null || true
  done 2>"$work/log"
  [[ $worked == 't|t|t' ]] || { cat "$work/log" >&2; fail "the functions of the extension do not work"; }
  say "the functions of the extension pgraft work"

  undisturbed 'systemctl restart' on a systemctl restart ramd@orders
  dies=1 undisturbed 'kill -9 of ramd' kill_ramd KILL
  dies=1 undisturbed 'a ramd that hangs' hang_ramd
  undisturbed 'an upgrade of the package' on a dpkg -i /root/ram.deb
  undisturbed 'an upgrade of PostgreSQL' upgrade_postgres
  grep -q 'ramd@orders' "$work/command" || fail "needrestart does not know that PostgreSQL uses old files: $(cat "$work/command")"
  for name in b c; do on "$name" sh -c 'dpkg -i /root/postgresql-15_*.deb' >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "PostgreSQL cannot be upgraded"; }; done
  for _ in $(seq 30); do
    waits=$(on a ramctrl status | grep 'PostgreSQL on a, b, c: .* is installed') && break
    sleep 1
  done
  [[ $waits ]] || fail "status does not say that PostgreSQL has to be restarted: $(on a ramctrl status)"
  say "${waits#*! }"
  on a ramctrl upgrade --minor --auto-approve >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the upgrade is not complete"; }
  say "$(tail -n1 "$work/log")"
  on a ramctrl switchover --to a --auto-approve >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "machine a does not become the primary again"; }

  # The unit stands for a network manager, which takes the interface down when it stops.
  on a systemd-run -q --unit=interface -p RemainAfterExit=yes -p Before=network.target -p Wants=network.target \
    -p ExecStop="$(type -P ip) link set host0 down" true
  shut_down a
  on b ramctrl operation list >"$work/log"
  grep -q 'switchover.*done.*shutdown of the host' "$work/log" ||
    { cat "$work/log" >&2; fail "the shutdown did not switch over"; }
  LC_ALL=C /usr/lib/postgresql/15/bin/pg_controldata "$work/a/root$data/postgres" >"$work/log"
  grep -q 'cluster state: *shut down' "$work/log" || fail "PostgreSQL was not shut down cleanly"
  say "the shutdown of the primary's machine switched over, and stopped PostgreSQL cleanly"
  boot a || fail "the machine does not boot again"
  responds /replica || fail "the node does not come back after a reboot"
  say "the node came back after a reboot, as a standby"

  # This many consecutive failures would exceed systemd's default start limit.
  on a systemctl stop ramd@orders
  on a timeout 5 systemd-socket-activate -l 10.77.2.1:8080 true >/dev/null 2>&1 &
  sleep 0.5
  on a systemctl start --no-block ramd@orders
  wait "$!" || true
  responds /replica || fail "ramd does not start after another program had its port for some seconds"
  say "ramd started when its port was free"

  on a ramd stop --data-dir "$data" >/dev/null
  sleep 1
  [[ $(on a systemctl is-active ramd@orders) == inactive ]] || fail "ramd runs again after ramd stop"
  on a systemctl start ramd@orders
  responds /replica || fail "the node does not come back after ramd stop"
  for _ in $(seq 30); do
    on b ramctrl switchover --to a --auto-approve >"$work/log" 2>&1 && break
    sleep 1
  done
  responds /primary || { cat "$work/log" >&2; fail "machine a does not become the primary before the removal"; }
  switchovers() { on b ramctrl operation list | grep -c 'switchover.*done.*shutdown of the host'; }
  before=$(switchovers)
  on a dpkg --purge ram >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the package cannot be removed"; }
  [[ ! -e $work/a/root$data/postgres/postmaster.pid ]] || fail "PostgreSQL runs without ram after the removal"
  [[ -e $work/a/root$data/postgres/PG_VERSION && -e $work/a/root/etc/ram/orders.env ]] || fail "the removal has deleted data"
  (($(switchovers) > before)) || fail "the removal did not switch over: $(on b ramctrl operation list)"
  say "the removal switched over, shut PostgreSQL down and left the data"
}

main "$@"
