#!/bin/bash
# Runs examples/guides/handbook.md on the machines of .ci/systems/service.sh; see testscripts/handbook. The cluster
# begins on a, b and c. Machine d replaces a lost one, and e has the Git server and receives the alerts. The workstation
# is this host, in the machines' network and with its own home directory.
#
#   .ci/systems/handbook.sh            needs what .ci/systems/service.sh needs, and micromamba for PostgreSQL 17
#   .ci/systems/handbook.sh -update    rewrites the output in the handbook
source "$(dirname "${BASH_SOURCE[0]}")/service.sh"

address+=([d]=10.0.0.14 [e]=10.0.0.20)
readonly names='10.0.0.20 git.example.org alerts.example.org'

# add_postgresql_17 adds a package to the machines' source that stands for the one in PostgreSQL's repository.
add_postgresql_17() {
  local programs
  programs=$(.ci/install/postgres.sh | tr : '\n' | grep '/postgresql-17\.') || return
  mkdir -p "$work"/postgresql/{DEBIAN,usr/lib/postgresql}
  chmod -R go-w "$root${programs%/bin}" # the host policy rejects programs that a group can modify
  ln -s "${programs%/bin}" "$work/postgresql/usr/lib/postgresql/17"
  printf '%s\n' 'Package: postgresql-17' 'Version: 17' 'Architecture: all' 'Maintainer: ram' 'Description: PostgreSQL' \
    >"$work/postgresql/DEBIAN/control"
  dpkg-deb --build "$work/postgresql" "$root/srv/packages/postgresql-17.deb" &&
    chroot "$root" sh -c 'cd /srv/packages && dpkg-scanpackages . >Packages'
}

boot_with_ssh() {
  local name
  boot "$@" || fail "the machines do not boot"
  for name in "$@"; do on "$name" systemctl start ssh || fail "the SSH server does not start"; done
}

# keep_running PID completes the reboots of the machines until the process exits, and returns its status.
keep_running() {
  local name status rebooted=133 # the exit status of systemd-nspawn, which leaves the restart to its caller
  while kill -0 "$1" 2>/dev/null; do
    for name in "${!machine[@]}"; do
      ! kill -0 "${machine[$name]}" 2>/dev/null || continue
      status=0
      wait "${machine[$name]}" || status=$?
      unset "machine[$name]"
      ((status != rebooted)) || boot_with_ssh "$name"
    done
    sleep 0.2
  done
  wait "$1"
}

start_servers() {
  on e sh -euc '
    useradd --create-home --password "*" git
    install -D -o git /home/deploy/.ssh/authorized_keys /home/git/.ssh/authorized_keys
    git init --quiet --bare --initial-branch=main /ops/databases.git
    chown -R git /ops'
  on e systemd-run -q python3 -c '
from http.server import BaseHTTPRequestHandler, HTTPServer
class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
HTTPServer(("", 9093), Receiver).serve_forever()'
}

# on_workstation COMMAND... runs the command with the checkout in ~/ram, and with SSH access to the machines.
on_workstation() (
  mkdir "$work/home"
  ln -s "$PWD" "$work/home/ram"
  printf '[user]\nname = Ann\nemail = ann@example.org\n' >"$work/home/.gitconfig"
  printf '%s\n' 'User deploy' "IdentityFile $work/ssh-key" "UserKnownHostsFile $work/known_hosts" 'ConnectTimeout 5' \
    >"$work/ssh_config"
  { cat /etc/hosts && echo "$names"; } >"$work/hosts"

  # The build has no network, and uses the caches of the earlier one.
  eval "$(go env | grep -E '^GO(CACHE|ENV|MODCACHE|PATH)=' | sed 's/^/export /')"
  export XDG_CACHE_HOME=${XDG_CACHE_HOME:-$HOME/.cache}
  export HOME=$work/home TZ=UTC LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3
  export -f ramctrl authorize_deploy_key lose_host erase_hosts check_out_release
  exec nsenter --net="/run/netns/$network" unshare --mount bash -euc '
    mount --bind "$0/ssh_config" /etc/ssh/ssh_config
    mount --bind "$0/hosts" /etc/hosts
    exec "$@"' "$work" "$@"
)

# The remaining functions run on the workstation. This one confirms the prompts; the others are the handbook's events.
ramctrl() { command ramctrl --auto-approve "$@"; }

authorize_deploy_key() { ssh git.example.org sudo tee -a /home/git/.ssh/authorized_keys <"$1"; }

# lose_host ADDRESS cuts the power of the primary's machine, and waits until the cluster has replaced it.
lose_host() {
  ssh "$1" sudo systemd-run --on-active=1 --timer-property=AccuracySec=1ms poweroff --force --no-sync || return
  until ramctrl status | grep node_unreachable && psql "$(cat secrets/app.uri)" -c 'SELECT'; do sleep 1; done
}

# erase_hosts leaves the hosts of the inventory without ram, data or keys.
erase_hosts() {
  ramctrl pause &&
    ansible ram -i inventory.yml --become -m shell \
      -a 'systemctl disable ramd@orders && dpkg --purge ram && rm -r /var/lib/ram /etc/ram'
}

# check_out_release gives the following builds a higher version.
check_out_release() { export MAKEFLAGS=VERSION=v1.0.0; }

run_handbook() {
  prepare_host
  make_root
  go build -o "$work/handbook" ./testscripts/handbook
  { prepare_root && add_postgresql_17; } >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the machines cannot be prepared"; }
  echo "$names" >>"$root/etc/hosts"
  make_machines
  boot_with_ssh "${!address[@]}"
  start_servers
  on_workstation "$work/handbook" "$@" "$PWD/examples/guides/handbook.md" &
  keep_running "$!" || fail "the handbook is stale"
  say "every command of the handbook has worked"
}

[[ ${BASH_SOURCE[0]} != "$0" ]] || run_handbook "$@"
