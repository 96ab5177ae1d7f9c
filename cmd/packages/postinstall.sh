#!/bin/sh
# Runs after an installation or upgrade. Running ramds restart with the new binary; PostgreSQL keeps running.
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  systemctl try-restart 'ramd@*.service' || echo "ram: a ramd did not start again: see systemctl status 'ramd@*'" >&2
fi
