#!/bin/sh
# Usage: offline.sh RAMCTRL
#
# Runs the commands of ramctrl that need no cluster, as on a workstation. It needs only git and a POSIX shell, because
# the GitHub workflow runs it on macOS. There it also checks that the commands with a local server name Linux.
set -eu

ramctrl=$(cd "$(dirname "$1")" && pwd)/$(basename "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# expect STATUS TEXT ARGUMENT...: runs ramctrl, which must exit with STATUS and print TEXT.
expect() {
  wanted=$1 text=$2 status=0
  shift 2
  "$ramctrl" "$@" >"$work/output" 2>&1 </dev/null || status=$?
  if [ "$status" != "$wanted" ] || ! grep -qF -e "$text" "$work/output"; then
    cat "$work/output" >&2
    echo "offline: ramctrl $* exited with $status; expected $wanted, and the text: $text" >&2
    exit 1
  fi
  echo "offline: ok: ramctrl $*"
}

expect 0 'ramctrl v' --version
expect 0 'compdef' tools completion zsh
expect 0 'orders.hcl' init "$work/databases" --name orders --hosts 10.0.0.11,10.0.0.12,10.0.0.13 --postgres 17 \
  --locale en_US.UTF-8 --memory 2GB --cpus 2 --disk 50GB --clients 10.0.0.0/24 --backup-url file:///mnt/backups/orders
cd "$work/databases"
expect 0 'orders.hcl is valid' validate orders.hcl
expect 0 'cluster.key' secrets keygen secrets/cluster.key

git init --quiet
git add .
git -c user.name=test -c user.email=test@example.org commit --quiet --message 'Create the cluster'
sed 's/log_lock_waits.*/max_connections = 200/' orders.hcl >"$work/edited"
mv "$work/edited" orders.hcl
expect 1 'orders.hcl' spec fmt --check orders.hcl
expect 0 'orders.hcl' spec fmt orders.hcl
expect 0 'max_connections = 200' plan --base HEAD orders.hcl

if [ "$(uname)" != Linux ]; then
  expect 1 'needs Linux' dev up --watch orders.hcl
  expect 1 'needs Linux' backup open
  expect 1 'needs Linux' backup drops
fi
