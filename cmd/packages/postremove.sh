#!/bin/sh
# Runs after a removal. Specs, keys and data are kept, even if the package is purged.
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
if [ "$1" = purge ] && [ -d /var/lib/ram ]; then
  echo "ram: the data of this host's clusters is still in /var/lib/ram"
fi
