#!/bin/bash
# Installs the rpm package with dnf on AlmaLinux 9, runs .ci/systems/smoke.sh there, and removes the package. It needs
# Docker.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

make packages ARCHITECTURES=amd64
# The image omits documentation by default, but the check uses the package's example.
docker run --rm --init --shm-size 2g --volume "$PWD:/src:ro" almalinux:9 bash -euxc '
  dnf -y module enable postgresql:16
  dnf -y --setopt=tsflags= install /src/bin/packages/ram_*.rpm postgresql-server postgresql-contrib
  /src/.ci/systems/smoke.sh
  dnf -y remove ram
'
