#!/bin/bash
# Tests the deb package and examples/ansible on three machines with systemd, SSH and a private network. The playbook
# installs two clusters of ramctrl init, and patch.yml updates PostgreSQL and reboots their machines. The playbook
# replaces them with one from an apt repository that follows Git, and upgrades that. The script then restarts, upgrades,
# reboots and removes ram on the primary's machine. PostgreSQL must keep running except during the reboot and the
# removal, and a load balancer's connections must never be refused. Both must begin with a switchover.
#
#   .ci/systems/service.sh   needs root on Debian with PostgreSQL; gets systemd-container and ansible-core from Debian
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

readonly data=/var/lib/ram/orders/a
readonly network=ram-service-$$
declare -A address=([a]=10.0.0.11 [b]=10.0.0.12 [c]=10.0.0.13) machine=() init=()
# By default, Ansible fails if SSH or sudo takes more than about ten seconds, as they can on a busy host.
export ANSIBLE_TIMEOUT=120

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
  rm -rf "$root"/etc/{fstab,ram} "$root"/var/{lib/ram,log/journal} "$root"/{etc,var/lib}/postgresql/*
  mkdir -p "$root"/etc/systemd/system "$root/tmp" "$work/backups"
  printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d" # nothing starts before the machine has booted
  chmod +x "$root/usr/sbin/policy-rc.d"
}

# prepare_update installs the oldest PostgreSQL 15 of Debian's mirror, and saves the newest as /root/postgresql.deb.
# Just after a point release the mirror has only one, which then gets a higher version.
prepare_update() {
  chroot "$root" bash -euo pipefail -c '
    cd /root
    versions=$(apt-cache madison postgresql-15 | grep Packages | cut -d"|" -f2 | tr -d " ")
    newest=$(head -n1 <<<"$versions")
    oldest=$(tail -n1 <<<"$versions")
    DEBIAN_FRONTEND=noninteractive apt-get -q install -y --allow-downgrades "postgresql-15=$oldest"
    apt-get -q download "postgresql-15=$newest"
    dpkg-deb --raw-extract postgresql-15_*.deb update
    [[ $newest != "$oldest" ]] || sed -i "/^Version: /s/$/+1/" update/DEBIAN/control
    dpkg-deb -Znone --build update postgresql.deb
  '
}

# prepare_root installs an SSH server, and a user with sudo for Ansible. The machines cannot reach Debian's mirror, so
# they get a local source with the packages that the playbook adds to the host's. The extension is the oldest of the
# mirror, because a later one can depend on the update of PostgreSQL, which would then precede patch.yml.
prepare_root() {
  DEBIAN_FRONTEND=noninteractive chroot "$root" sh -euc '
    apt-get -q install -y --no-install-recommends needrestart openssh-server python3-apt sudo
    added="logrotate locales-all pgbouncer"
    extension=postgresql-15-repack
    oldest=$(apt-cache madison $extension | grep Packages | tail -n1 | cut -d"|" -f2 | tr -d " ")
    dpkg --purge --force-depends $added $extension
    mkdir -p /srv/packages/partial
    apt-get -q install -y --no-install-recommends --download-only -o Dir::Cache::archives=/srv/packages \
      $added "$extension=$oldest"
    cd /srv/packages && dpkg-scanpackages . >Packages
    rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/* /usr/sbin/policy-rc.d
    echo "deb [trusted=yes] file:/srv/packages ./" >/etc/apt/sources.list
    useradd --create-home --password "*" deploy
    echo "deploy ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/deploy
    mkdir /home/deploy/.ssh
  ' || return
  # A user's service manager can need 90 seconds to stop in these machines, and the next login would wait for it.
  sed -i /pam_systemd/d "$root/etc/pam.d/common-session"
  ssh-keygen -q -t ed25519 -N '' -f "$work/ssh-key"
  install -m 644 "$work/ssh-key.pub" "$root/home/deploy/.ssh/authorized_keys"
  echo "* $(cat "$root/etc/ssh/ssh_host_ed25519_key.pub")" >"$work/known_hosts"
}

# commit_spec commits the example's spec with a source block to a repository, of which each machine gets a copy.
commit_spec() {
  local git=(git -C "$root/srv/databases" -c user.name=ram -c user.email=ram@example.org -c commit.gpgSign=false)
  local source='source "git" {\nurl = "file:///srv/databases"\nbranch = "main"\npath = "orders.hcl"\n}'
  mkdir -p "$root/srv/databases"
  sed "/^cluster /a $source" examples/ansible/orders.hcl >"$root/srv/databases/orders.hcl"
  "${git[@]}" init --quiet --initial-branch=main
  "${git[@]}" add orders.hcl
  "${git[@]}" commit --quiet --message 'Create the cluster'
  chmod -R a+rX "$root/srv/databases"
}

# repackage VERSION writes a copy of the package with that version and the programs in $work/programs to $work/VERSION.
repackage() {
  local version=$1
  mkdir "$work/$version"
  dpkg-deb --raw-extract bin/packages/ram_*.deb "$work/package"
  sed -i "s/^Version: .*/Version: $version/" "$work/package/DEBIAN/control"
  cp "$work"/programs/* "$work/package/usr/bin/"
  dpkg-deb -Znone --build "$work/package" "$work/$version/ram_${version}_$(dpkg --print-architecture).deb" >/dev/null
  rm -r "$work/package"
}

# make_machines gives each machine a copy-on-write root directory, and creates their network.
make_machines() {
  umount "$root"
  ip netns add "$network"
  ip -n "$network" link set lo up
  ip -n "$network" link add bridge type bridge
  ip -n "$network" address add 10.0.0.1/24 dev bridge # for Ansible
  ip -n "$network" link set bridge up
  for name in "${!address[@]}"; do
    mkdir -p "$work/$name"/{root,changed,overlay}
    mount -t overlay overlay -o "lowerdir=$work/base/changed:/,upperdir=$work/$name/changed,workdir=$work/$name/overlay" "$work/$name/root"
    tr -d - </proc/sys/kernel/random/uuid >"$work/$name/root/etc/machine-id"
  done
}

# cgroups_of MACHINE prints the machine's control group in each hierarchy in which systemd tracks processes.
cgroups_of() {
  { findmnt -rno TARGET -t cgroup2 || true; findmnt -rno TARGET -t cgroup -O name=systemd || true; } | sed "s,\$,/$network-$1,"
}

remove_cgroups() {
  local group
  for group in $(cgroups_of "$1"); do [[ ! -d $group ]] || find "$group" -type d -delete; done
}

# run_machine MACHINE replaces the calling subshell with systemd-nspawn. With --keep-unit, a machine gets the control
# group of its caller. If machines shared one, each would remove the group of a service that another is starting.
run_machine() {
  local group
  remove_cgroups "$1" # those of its last boot
  for group in $(cgroups_of "$1"); do
    mkdir "$group"
    echo "$BASHPID" >"$group/cgroup.procs"
  done
  # "ip netns exec" cannot be used, because it hides the control groups.
  exec nsenter --net="/run/netns/$network" systemd-nspawn -q -D "$work/$1/root" -M "$network-$1" --register=no --keep-unit \
    --network-bridge=bridge --bind "$work/backups:/mnt/backups" -b
}

# boot MACHINE... boots machines at the same time.
boot() {
  local name
  for name in "$@"; do
    run_machine "$name" </dev/null >"$work/console-$name" 2>&1 &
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
      on "$name" sh -c '[ -e /dev/fuse ] || mknod -m 666 /dev/fuse c 10 229' # as on a real host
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

# publish DIRECTORY makes its packages the content of the apt repository.
publish() {
  XDG_CONFIG_HOME=$work APT_KEY='' cmd/packages/apt-repository.sh "$1" >/dev/null
  ln -sfn "$(realpath "$1/apt")" "$work/www/apt"
}

serve_repository() {
  [[ -z ${web_server:-} ]] || return 0
  mkdir "$work/www"
  nsenter --net="/run/netns/$network" python3 -m http.server --bind 10.0.0.1 --directory "$work/www" 8000 >/dev/null 2>&1 &
  web_server=$!
  for name in a b c; do
    echo 'Acquire::http::Proxy::10.0.0.1 "DIRECT";' >"$work/$name/root/etc/apt/apt.conf.d/99direct"
  done
}

clean_up() {
  [[ -z ${web_server:-} ]] || kill "$web_server" || true
  [[ -z ${client:-} ]] || kill "$client" || true
  for name in "${!machine[@]}"; do shut_down "$name"; done
  for name in "${!address[@]}"; do remove_cgroups "$name" || true; done
  for name in "$work"/*/root "$root" "$work"; do umount "$name" 2>/dev/null || true; done
  ip netns del "$network" 2>/dev/null || true
  rm -rf --one-file-system "$work"
}

# on MACHINE COMMAND...
on() {
  local name=$1
  shift
  RAM_CLUSTER=${cluster:-orders} nsenter -t "${init[$name]}" -a -- "$@"
}

# sql STATEMENT runs the statement as a superuser on machine a.
sql() { on a runuser -u postgres -- psql -qXAt -h "$data/run" -U postgres -c "$1" postgres; }

postmaster() { head -n1 "$work/a/root$data/postgres/postmaster.pid"; }

# undisturbed WHAT COMMAND...: checks that PostgreSQL keeps running during the command, and that every health check
# returns 200. If ramd is killed, one in-flight check may fail. $pause is the time between the checks, if any.
undisturbed() {
  local what=$1 before responses
  before=$(postmaster)
  shift
  rm -f "$work/a/root/root/done"
  on a sh -c 'until [ -e /root/done ]; do
    curl -s -o /dev/null -w "%{http_code} %{errormsg}\n" --max-time 5 http://10.0.0.11:8080/primary || true
    [ -z "$1" ] || sleep "$1"
  done' - "${pause:-}" >"$work/responses" &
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
responds() { on a curl -s --retry 30 --retry-all-errors --retry-delay 1 -f -o /dev/null "http://10.0.0.11:8080$1"; }

# upgrade_postgres reinstalls Debian's PostgreSQL package, and runs needrestart to restart the services that use
# replaced files.
upgrade_postgres() {
  local ramd
  ramd=$(on a systemctl show -P MainPID ramd@orders)
  on a sh -c 'dpkg -i /root/postgresql.deb && DEBIAN_FRONTEND=noninteractive needrestart -v -r a'
  [[ $(on a systemctl show -P MainPID ramd@orders) == "$ramd" ]] || { echo "needrestart has restarted ramd"; return 1; }
}

# network_capabilities prints those capabilities of machine a's ramd that a virtual address needs.
network_capabilities() {
  local mask names=()
  mask=0x$(on a sh -c 'grep ^CapEff "/proc/$(systemctl show -P MainPID ramd@orders)/status" | cut -f2')
  if ((mask & 1 << 12)); then names+=(CAP_NET_ADMIN); fi
  if ((mask & 1 << 13)); then names+=(CAP_NET_RAW); fi
  echo "${names[*]:-none}"
}

# expect_capabilities NAMES WHEN
expect_capabilities() { [[ $(network_capabilities) == "$1" ]] || fail "$2, ramd has: $(network_capabilities)"; }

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

# playbook ARGUMENT... runs playbook.yml or $book in $project for inventory.yml or $inventory, with as much output as a user
# might request. The output of the last run is in $work/play, and that of all runs in $work/plays.
playbook() {
  local status=0
  LC_ALL=C.UTF-8 ANSIBLE_HOME=$work/ansible ANSIBLE_PIPELINING=1 ANSIBLE_NOCOLOR=1 ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3 \
    nsenter --net="/run/netns/$network" ansible-playbook -vvv --diff --user deploy --private-key "$work/ssh-key" \
    --ssh-common-args "-F none -o UserKnownHostsFile=$work/known_hosts" "${variables[@]}" "$@" \
    -i "$project/${inventory:-inventory.yml}" "$project/${book:-playbook.yml}" </dev/null >"$work/play" 2>&1 || status=$?
  cat "$work/play" >>"$work/plays"
  return "$status"
}

# show_play prints the end of the last run, and its failures, which the results of the other hosts may follow.
show_play() {
  grep -v '^<' "$work/play" | tail -n 80 >&2
  sed -n '/^fatal: .*{$/,/^}/p' "$work/play" | tail -n 80 >&2
}

# play ARGUMENT... runs the playbook, which must succeed.
play() { playbook "$@" || { show_play; fail "the playbook failed"; }; }

# play_fails TASK ARGUMENT... runs the playbook, which must end with a failure of the task.
play_fails() {
  local task=$1
  shift
  if playbook "$@" || [[ $(grep '^TASK' "$work/play" | tail -n1) != *"$task"* ]]; then
    show_play
    fail "the playbook did not stop at the task: $task"
  fi
}

# each COMMAND... prints the output of the command on a, b and c, in one line.
each() { for name in a b c; do on "$name" "$@"; done | paste -sd' '; }

package_versions() { each dpkg-query --show --showformat '${Version}\n' ram; }

postmasters() { each sh -c 'head -n1 /var/lib/ram/orders/*/postgres/postmaster.pid'; }

# as_application STATEMENT runs the statement from the control node, as the README does.
as_application() { nsenter --net="/run/netns/$network" psql "$(cat "$project/secrets/app.uri")" -wqXAt -c "$1"; }

# check_installation follows the README.
check_installation() {
  project=$work/databases
  secrets=$project/secrets/orders
  STORE_KEY=first bin/ramctrl init "$project" --name orders --hosts 10.0.0.11,10.0.0.12,10.0.0.13 --postgres 15 \
    --memory 1GB --cpus 2 --disk 10GB --clients 10.0.0.0/24 --backup-url file:///mnt/backups/orders --backup-env STORE_KEY \
    >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "ramctrl init failed"; }

  on c pg_createcluster 15 main >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "Debian's cluster cannot be created"; }
  play_fails 'Require that none starts on the port'
  grep -q 'cluster 15/main uses port 5432' "$work/play" || { show_play; fail "the cluster is not named"; }
  on c mv /usr/bin/pg_lsclusters /root/pg_lsclusters # as after a removal of the packages without a purge
  play_fails 'Require that none starts on the port'
  grep -q 'cluster 15/main uses port 5432' "$work/play" || { show_play; fail "the remaining cluster is not named"; }
  on c mv /root/pg_lsclusters /usr/bin/pg_lsclusters
  on c sh -c 'echo manual >/etc/postgresql/15/main/start.conf'
  say "the playbook rejected a stopped cluster of Debian that would take the port at the next boot"

  echo 'ram: { hosts: { 10.0.0.14: null } }' >"$work/unreachable.yml"
  play_fails 'Require that every host is reachable' -i "$work/unreachable.yml"
  on b sh -c 'cp /etc/hosts /root/hosts && echo "127.0.1.1 db2" >>/etc/hosts'
  sed 's/"10.0.0.12"/"db2"/' "$project/orders.hcl" >"$work/named.hcl"
  play_fails 'Require that no name has only a loopback address' -e "ram_spec=$work/named.hcl"
  on b cp /root/hosts /etc/hosts
  play --check
  ! on a dpkg-query --show ram >/dev/null 2>&1 || fail "ram was installed by a run that failed, or with --check"
  say "the playbook installed nothing with an unreachable host, a loopback address or --check"

  play
  responds /primary || fail "machine a is not the primary"
  [[ $(each stat -c %a /etc/ram/{orders,backup}.key) == '600 600 600 600 600 600' ]] || fail "the keys are not private"
  on c test -x /usr/sbin/logrotate || fail "the other packages are not installed"
  say "the playbook has installed three machines"

  local session
  session=$(as_application "CREATE TABLE t ();
    SELECT user, ssl, current_setting('shared_buffers') FROM pg_stat_ssl WHERE pid = pg_backend_pid()")
  [[ $session == 'app|t|256MB' ]] || fail "the application's session has: $session"
  grep -q 'sslmode=verify-full' "$project/secrets/app.uri" || fail "the application does not verify the server"
  on a ramctrl operation list >"$work/log"
  grep -q 'verify.*done' "$work/log" || { cat "$work/log" >&2; fail "no backup is verified"; }
  git -C "$project" init --quiet
  ! git -C "$project" ls-files --others --exclude-standard | grep -E '^(secrets|packages)/' || fail "Git would commit these files"
  say "the application is connected to a tuned cluster with a verified backup"

  play
  [[ $(grep -c ' changed=0 ' "$work/play") == 3 ]] || { show_play; fail "the second run has changed something"; }
  say "a second run changed nothing"
  echo other >"$secrets/other.password"
  play --check
  rm "$secrets/other.password"
  # The installation and the comparison of the secrets each count as a change.
  [[ $(grep -c ' changed=2 ' "$work/play") == 3 ]] || { show_play; fail "--check does not show only the new secret"; }

  # The control node has lost one key, of which only the last host has a copy, and has a wrong version of the other.
  mv "$secrets" "$work/keys"
  mkdir "$secrets"
  on a ramctrl secrets keygen /root/other.key >/dev/null
  cp "$work/a/root/root/other.key" "$secrets/orders.key"
  for name in a b; do on "$name" rm /etc/ram/backup.key; done
  play_fails 'Require the same secrets'
  cp "$work/keys/orders.key" "$secrets/"
  for key in orders.key backup.key; do
    for dir in "$secrets" "$work"/{a,b,c}/root/etc/ram; do
      cmp -s "$work/keys/$key" "$dir/$key" || fail "$dir/$key is not the original key"
    done
  done
  say "the playbook neither replaced nor regenerated a key"
}

# publish_pgdg serves a stand-in for PostgreSQL's apt repository, with an empty package postgresql-18, and gives the
# machines its key.
publish_pgdg() {
  local name suite
  suite=$(on a sh -c '. /etc/os-release && echo "$VERSION_CODENAME-pgdg"')
  mkdir -p "$work"/pgdg/package/DEBIAN
  printf '%s\n' 'Package: postgresql-18' 'Version: 18' "Architecture: $(dpkg --print-architecture)" 'Maintainer: ram' \
    'Description: PostgreSQL' >"$work/pgdg/package/DEBIAN/control"
  dpkg-deb --build "$work/pgdg/package" "$work/pgdg" >/dev/null
  XDG_CONFIG_HOME=$work APT_KEY='' cmd/packages/apt-repository.sh "$work/pgdg" >/dev/null
  mv "$work/pgdg/apt/dists/stable" "$work/pgdg/apt/dists/$suite"
  serve_repository
  ln -s "$work/pgdg/apt" "$work/www/pgdg"
  for name in a b c; do on "$name" tee /etc/pgdg.asc <"$work/pgdg/apt/ram.asc" >/dev/null; done
}

# check_second_cluster adds a cluster to the same machines, whose spec needs packages and a virtual address.
check_second_cluster() {
  local inventory=inventory-staging.yml cluster=staging servers session uri=$project/secrets/staging/client/app.uri
  local variables=(-e ram_pgdg_url=http://10.0.0.1:8000/pgdg -e '{ram_other_packages: [postgresql-18]}')
  servers=$(postmasters)
  ! on a test -e /etc/apt/sources.list.d/ram-pgdg.list || fail "PostgreSQL's repository was added for Debian's own version"
  bin/ramctrl init "$project" --name staging --hosts 10.0.0.11,10.0.0.12,10.0.0.13 --postgres 15 --locale en_US.UTF-8 \
    --timezone Asia/Tokyo --endpoint 10.0.0.10 --memory 256MB --cpus 1 --disk 10GB --clients 10.0.0.0/24 \
    --backup-url file:///mnt/backups/staging >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "ramctrl init failed"; }
  sed -i '/extension "pg_prewarm"/a extension "pg_repack" {}' "$project/staging.hcl"
  publish_pgdg
  play_fails "Fetch the list of PostgreSQL's packages" # the stand-in lacks the signature of the real repository
  variables+=(-e ram_pgdg_key=/etc/pgdg.asc)
  play
  on c dpkg-query --show postgresql-18 >/dev/null || fail "the package from PostgreSQL's repository is missing"
  grep -q '@10.0.0.10:' "$uri" || fail "the application does not use the endpoint: $(cat "$uri")"
  session=$(nsenter --net="/run/netns/$network" psql "$(cat "$uri")" -wqXAt -c "
    SELECT 'apple' < 'Zebra', current_setting('timezone'), datcollate FROM pg_database WHERE datname = 'template1'")
  [[ $session == 't|Asia/Tokyo|en_US.UTF-8' ]] || fail "the session of the second cluster has: $session"
  [[ $(postmasters) == "$servers" && $(as_application 'SELECT 1') == 1 ]] || fail "the first cluster was disturbed"
  expect_capabilities none 'in the cluster without an endpoint'
  say "the playbook added a second cluster with a locale, an endpoint and an extension"

  # Machine c is now like a new one. The role does not know its needs without the spec.
  on c sh -c 'rm -r /etc/systemd/system/ramd@staging.service.d && systemctl daemon-reload && systemctl restart ramd@staging'
  for _ in $(seq 60); do
    on a ramctrl health >"$work/log" || ! grep -q NET_ADMIN "$work/log" || break
    sleep 1
  done
  play_fails 'Wait until the cluster is healthy' -e ram_needs_spec=/missing -e ram_timeout=20
  grep -q 'item=waiting: ' "$work/play" && grep -q NET_ADMIN "$work/play" ||
    { show_play; fail "the playbook does not print what it waits for"; }
  play
  play
  [[ $(grep -c ' changed=0 ' "$work/play") == 3 ]] || { show_play; fail "the last run has changed something"; }
  say "the playbook gave a machine its missing endpoint.conf"
}

# check_extraction checks that the unit lets ramd mount a backup. Otherwise an extraction would restore all of it.
check_extraction() {
  local ramd run mounted=
  as_application 'CREATE TABLE saved AS SELECT 42'
  ramd=$(on b systemctl show -P MainPID ramd@orders)
  has_mount() { on b grep -q ' - fuse[. ]' "/proc/$ramd/mountinfo"; }
  ! has_mount || fail "ramd has a FUSE mount before the extraction"
  on a ramctrl backup extract --node b --database orders --table public.saved --auto-approve >"$work/log" 2>&1 &
  run=$!
  while [[ -z $mounted ]] && kill -0 "$run" 2>/dev/null; do
    ! has_mount || mounted=1
    sleep 0.02
  done
  wait "$run" || { cat "$work/log" >&2; fail "the extraction failed"; }
  [[ $mounted ]] || fail "the extraction did not use FUSE"
  ! has_mount || fail "the extraction has left its mount"
  [[ $(as_application 'TABLE saved_restored') == 42 ]] || fail "the extracted table lacks its row"
  say "ramd extracted a table through FUSE"
}

# patch_machines ARGUMENT... runs patch.yml, and returns its exit status. systemd-nspawn exits when its machine reboots, so
# this boots the machine again, and appends its name to $rebooted.
patch_machines() {
  local name run
  rebooted=
  book=patch.yml playbook "$@" &
  run=$!
  while kill -0 "$run" 2>/dev/null; do
    for name in a b c; do
      ! kill -0 "${machine[$name]}" 2>/dev/null || continue
      wait "${machine[$name]}" || true
      rebooted+=$name
      boot "$name" || fail "machine $name does not boot again"
      on "$name" systemctl start ssh
    done
    sleep 0.2
  done
  wait "$run"
}

# write_pooled inserts rows until $work/stop exists, each in a new session at the first pooler that responds. It
# retries once, because a pooler whose host shuts down disconnects the clients that it has just accepted.
write_pooled() {
  local uri
  uri=$(sed -E 's/:5432/:6432/g; s/target_session_attrs=[a-z-]+/target_session_attrs=any/' "$project/secrets/app.uri")
  [[ $uri == *:6432* ]] || echo "the connection string has no port: $uri"
  local insert=(nsenter --net="/run/netns/$network" psql "$uri" -wqXAt -c 'INSERT INTO t DEFAULT VALUES')
  until [[ -e $work/stop ]]; do
    "${insert[@]}" 2>/dev/null || "${insert[@]}" || echo "psql has failed"
    sleep 0.1
  done
}

# offer_update adds the update of PostgreSQL to the local source of each machine.
offer_update() {
  for name in a b c; do
    on "$name" sh -c 'cd /srv/packages && cp /root/postgresql.deb . && dpkg-scanpackages . >Packages' \
      >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the update cannot be prepared"; }
  done
}

# updated prints the names of the machines that have installed that update, as one word.
updated() {
  local name version
  version=$(on a dpkg-deb --field /root/postgresql.deb Version)
  for name in a b c; do
    [[ $(on "$name" dpkg-query --show --showformat '${Version}' postgresql-15) != "$version" ]] || echo -n "$name"
  done
}

# check_patching expects the primary on machine a, which is the first in the inventory.
check_patching() {
  local old new
  old=$(sql 'SHOW server_version')
  sed -i '/^cluster /a pooler {}' "$project/orders.hcl"
  play
  [[ $(on c systemctl is-active pgbouncer) == inactive ]] || fail "Debian's PgBouncer runs"
  on a ramctrl apply /etc/ram/orders.hcl --auto-approve --allow-destroy >"$work/log" 2>&1 ||
    { cat "$work/log" >&2; fail "the poolers cannot be added"; }
  [[ -z $(updated) ]] || fail "the machines '$(updated)' have installed the update of PostgreSQL before patch.yml"
  offer_update

  on b rm /srv/packages/postgresql.deb
  book=patch.yml play_fails 'End the run'
  on c ramctrl nodes reserve --dry-run --wait 1m >"$work/log" || fail "a failed update has kept the reservation: $(cat "$work/log")"
  on b cp /root/postgresql.deb /srv/packages/
  say "patch.yml stopped at a failed update, and released the machine's turn"

  on b systemctl disable -q ramd@orders
  if patch_machines -e ram_timeout=20 || [[ $rebooted != b || $(updated) != b ]]; then
    show_play
    fail "patch.yml did not stop at machine b; it has rebooted '$rebooted', and updated '$(updated)'"
  fi
  ! on c ramctrl nodes reserve >"$work/log" || fail "machine c may go down while b is not back"
  on b systemctl enable -q --now ramd@orders
  say "patch.yml stopped at the first machine that did not return healthy"

  on c ramctrl nodes reserve --dry-run --wait 2m >"$work/log" || fail "the reservation of b has not ended: $(cat "$work/log")"
  write_pooled >"$work/client" 2>&1 &
  client=$!
  patch_machines || { show_play; fail "patch.yml failed"; }
  touch "$work/stop"
  wait "$client"
  client=
  [[ $rebooted == bca && $(updated) == abc ]] || fail "patch.yml has rebooted '$rebooted', and updated '$(updated)'"
  [[ ! -s $work/client ]] || fail "a pooled client had errors: $(cat "$work/client")"
  [[ $(as_application 'SELECT count(*) > 0 FROM t') == t ]] || fail "the pooled client has written nothing"
  on b ramctrl nodes reserve --dry-run --wait 1m >"$work/log" || fail "the last reservation has not ended: $(cat "$work/log")"
  on a ramctrl switchover --to a --auto-approve >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "machine a does not become the primary again"; }
  new=$(sql 'SHOW server_version')
  [[ $(on a /usr/lib/postgresql/15/bin/postgres --version) == *" $new" ]] || fail "the primary still runs $new"
  say "patch.yml replaced PostgreSQL $old with $new"
  say "patch.yml rebooted all machines, the primary's last, and a pooled client kept writing"
}

upgrade() { playbook -i "$work/c-first.yml" || { show_play; return 1; }; }

# check_upgrade begins with machine c, a standby, so that the primary does not depend on the ramd that cannot start.
check_upgrade() {
  local old servers
  old=$(dpkg-deb --field bin/packages/ram_*.deb Version)
  servers=$(postmasters)
  echo 'ram: { hosts: { 10.0.0.13: null } }' >"$work/c-first.yml"
  local broken=(-i "$work/c-first.yml" -e "ram_package_dir=$work/9001" -e ram_apt_url= -e ram_timeout=10)
  play_fails 'Query the new ramd' "${broken[@]}"
  play_fails 'Wait until the cluster is healthy' "${broken[@]}"
  [[ $(package_versions) == "$old $old 9001" ]] || fail "the upgrade went on after a failure: $(package_versions)"
  say "an upgrade to a ramd that cannot start stopped at the first machine, also when it was repeated"

  publish "$work/9002"
  pause=0.2 undisturbed 'an upgrade by the playbook' upgrade
  [[ $(on a ramctrl version | grep -c '^ramd on .*: v9002$') == 3 ]] || fail "not upgraded: $(on a ramctrl version)"
  [[ $(postmasters) == "$servers" ]] || fail "an upgrade has restarted PostgreSQL"
}

# check_logs searches the output of Ansible and the journals for the keys, and for the start of their files in Base64.
check_logs() {
  for key in "$work"/keys/* "$work/a/root/root/other.key"; do
    grep -v '^#' "$key" | grep .
    head -c 45 "$key" | base64
  done >"$work/patterns"
  each journalctl --no-pager --all -o export >"$work/journals"
  ! grep -lF -f "$work/patterns" "$work/plays" "$work/journals" || fail "a key was logged"
  say "no key was logged"
}

remove_second_cluster() {
  local name cluster=staging
  on a ramctrl health >"$work/log" || { cat "$work/log" >&2; fail "patch.yml did not wait for the second cluster"; }
  on a ramctrl pause >/dev/null
  for name in a b c; do
    on "$name" sh -c 'systemctl disable -q ramd@staging && ramd stop --postgres && rm -r /var/lib/ram/staging /etc/ram/staging*' \
      >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the second cluster cannot be removed"; }
  done
}

remove_cluster() {
  for name in c b a; do
    on "$name" sh -c 'systemctl disable ramd@orders && dpkg --purge ram && rm -r /var/lib/ram /etc/ram' >"$work/log" 2>&1 ||
      { cat "$work/log" >&2; fail "the package cannot be removed"; }
  done
}

# has_variable NAME=VALUE succeeds if ramd has the variable on all machines.
has_variable() {
  [[ $(each sh -c 'grep -zcx "$1" "/proc/$(systemctl show -P MainPID ramd@orders)/environ"' - "$1") == '1 1 1' ]]
}

# check_environment changes the credentials of a bucket, first for a running cluster and then before the first revision.
# The first run also rotates the cluster key.
check_environment() {
  echo 'STORE_KEY: second' >"$project/secrets/environment.yml"
  play -e ram_rotate_key=true
  ! cmp -s "$work/keys/orders.key" "$secrets/orders.key" || fail "the cluster key was not rotated"
  for name in a b c; do
    cmp -s "$secrets/orders.key" "$work/$name/root/etc/ram/orders.key" || fail "machine $name lacks the new key"
  done
  [[ $(on a ramctrl status) != *cluster_key* ]] || fail "the rotation is incomplete: $(on a ramctrl status)"
  [[ $(as_application 'SELECT 1') == 1 ]] || fail "the application cannot connect after the rotation"
  cp "$secrets/orders.key" "$work/keys/rotated.key" # for check_logs
  say "one run rotated the cluster key and the secrets"
  has_variable STORE_KEY=first || fail "ramd lacks the variable of ramctrl init, or the playbook has restarted it"
  remove_cluster
  play -e ram_apply=false
  echo 'STORE_KEY: third' >"$project/secrets/environment.yml"
  play -e ram_apply=false
  has_variable STORE_KEY=third || fail "ramd lacks the corrected variable"
  say "a changed environment restarted ramd only before the first revision"
}

# install_from_git replaces the cluster with the example's, which follows Git. Its keys come from Ansible Vault, and its
# package from the apt repository.
install_from_git() {
  remove_cluster
  project=examples/ansible
  variables=(-e "ram_secrets_dir=$secrets")
  echo password >"$work/vault"
  LC_ALL=C.UTF-8 ANSIBLE_HOME=$work/ansible ansible-vault encrypt --vault-password-file "$work/vault" "$secrets"/* \
    </dev/null >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "the keys cannot be encrypted"; }
  export ANSIBLE_VAULT_PASSWORD_FILE=$work/vault
  variables+=(-e '{ram_environment: {RAMD_GIT_URL: "file:///srv/databases", RAMD_GIT_PATH: orders.hcl}}')
  serve_repository
  mkdir "$work/current"
  cp bin/packages/ram_*.deb "$work/current/"
  publish "$work/current"
  variables+=(-e ram_apt_url=http://10.0.0.1:8000/apt -e "ram_apt_key=$work/current/apt/ram.asc")
  play_fails "Fetch the repository's list" -e "ram_apt_key=$PWD/bin/packages/apt/ram.asc"
  say "the playbook rejected a repository that another key has signed"
  play
}

# prepare_host creates the directory $work, installs the missing programs, and builds the package.
prepare_host() {
  ((EUID == 0)) || fail "only root can boot a machine"
  work=$(mktemp -d)
  root=$work/debian
  variables=()
  trap clean_up EXIT
  type -P systemd systemctl systemd-nspawn ansible-playbook >/dev/null ||
    DEBIAN_FRONTEND=noninteractive apt-get -q install -y --no-install-recommends systemd systemd-container dbus ansible-core >"$work/log" 2>&1 ||
    fail "cannot install systemd and Ansible: $(tail -n1 "$work/log")"
  make --no-print-directory build packages ARCHITECTURES="$(dpkg --print-architecture)"
}

main() {
  prepare_host
  make_root
  CGO_ENABLED=0 go build -trimpath -buildvcs=false -o "$work/programs/" \
    -ldflags '-s -w -X github.com/ramhq/ram/cmd/internal/base/buildinfo.Version=v9002' ./cmd/ramd ./cmd/ramctrl
  repackage 9002
  cp /bin/false "$work/programs/ramd"
  repackage 9001
  { prepare_update && prepare_root; } >"$work/log" 2>&1 ||
    { cat "$work/log" >&2; fail "the machines cannot be prepared"; }
  cp "$work"/9002/ram_*.deb "$root/root/ram.deb"
  commit_spec
  make_machines
  boot a b c || fail "the machines do not boot"
  for name in a b c; do on "$name" systemctl start ssh || fail "the SSH server does not start"; done
  check_installation
  check_extraction
  check_second_cluster
  check_patching
  remove_second_cluster
  check_environment
  install_from_git
  on a ramctrl source wait --commit "$(on a git -C /srv/databases rev-parse HEAD)" --timeout 3m >"$work/log" 2>&1 ||
    { cat "$work/log" >&2; fail "the commit is not applied; does the unit let ramd run git?"; }
  responds /primary || fail "machine a is not the primary"
  on b curl -s -f -o /dev/null --cacert "${data%/a}/b/ca.crt" https://10.0.0.11:8080/primary || fail "curl does not accept the certificate of machine a"
  # Pass the token in a curl configuration file, to keep it off the command line.
  on b sh -c "printf 'header = \"Authorization: Bearer %s\"' \"\$(cat ${data%/a}/b/admin.token)\" >/root/curlrc"
  on b curl -s -f -o /dev/null -K /root/curlrc --cacert "${data%/a}/b/ca.crt" https://10.0.0.11:8080/api/v1/status || fail "curl is refused with a token and TLS"
  [[ $(on b curl -s -K /root/curlrc http://10.0.0.11:8080/api/v1/status) == *'in clear text'* ]] || fail "a token is accepted without TLS"
  say "three machines have formed a cluster from Git"
  check_upgrade
  check_logs

  # The unit cannot write below /usr, so the package installs the extension's files. Adding a node in SQL requires the
  # cluster key, which the hosts have.
  sql 'CREATE EXTENSION pgraft' >/dev/null || fail "the extension cannot be installed"
  for _ in $(seq 10); do # on a busy machine, there may be no Raft leader for a moment
    worked=$(sql "SELECT pgraft_is_leader(), pgraft_add_node(4, '10.0.0.14', 5432), pgraft_remove_node(4)") && break
    sleep 1
    sql 'SELECT pgraft_remove_node(4)' >/dev/null || true
  done 2>"$work/log"
  [[ $worked == 't|t|t' ]] || { cat "$work/log" >&2; fail "the functions of the extension do not work"; }
  say "the functions of the extension pgraft work"

  on a mkdir /etc/systemd/system/ramd@.service.d
  printf '[Service]\nWatchdogSec=2s\n' >"$work/a/root/etc/systemd/system/ramd@.service.d/soon.conf"
  expect_capabilities none 'by default'
  on a cp /usr/share/ram/endpoint.conf /etc/systemd/system/ramd@.service.d/
  on a systemctl daemon-reload
  undisturbed 'systemctl restart' on a systemctl restart ramd@orders
  expect_capabilities 'CAP_NET_ADMIN CAP_NET_RAW' 'with endpoint.conf'
  dies=1 undisturbed 'kill -9 of ramd' kill_ramd KILL
  dies=1 undisturbed 'a ramd that hangs' hang_ramd
  on a sed -i 's/=CAP_NET_ADMIN /=/' /etc/systemd/system/ramd@.service.d/endpoint.conf
  undisturbed 'an upgrade of the package' on a dpkg -i /root/ram.deb
  expect_capabilities 'CAP_NET_ADMIN CAP_NET_RAW' 'after an upgrade with the endpoint.conf of ram 0.2'
  undisturbed 'an upgrade of PostgreSQL' upgrade_postgres
  grep -q 'ramd@orders' "$work/command" || fail "needrestart does not know that PostgreSQL uses old files: $(cat "$work/command")"
  for name in b c; do on "$name" sh -c 'dpkg -i /root/postgresql.deb' >"$work/log" 2>&1 || { cat "$work/log" >&2; fail "PostgreSQL cannot be upgraded"; }; done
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
  on a timeout 5 systemd-socket-activate -l 10.0.0.11:8080 true >/dev/null 2>&1 &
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

# handbook.sh uses the same machines, and sources this file for their functions.
[[ ${BASH_SOURCE[0]} != "$0" ]] || main "$@"
