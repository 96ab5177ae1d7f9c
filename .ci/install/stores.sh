#!/bin/bash
# Installs the object stores for `make test-integration AREA=stores` in the user's cache directory if necessary, and
# prints a PATH that includes them.
#
#   MinIO, SeaweedFS, Garage   conda-forge, with micromamba, mamba or conda
#   Azurite                    npm; Node.js from conda-forge or Debian if it is missing
#   fake-gcs-server            built with Go, which takes a few minutes once
#
# Debian 12 packages neither the three S3 servers nor a conda client. Without such a client their tests are skipped,
# and S3 is tested against versitygw alone, which the tests build themselves.
set -euo pipefail

readonly s3_servers=(minio-server=2025.01.20.14.49.07 seaweedfs=4.18 garage=2.2.0)
readonly azurite=3.35.0
readonly fake_gcs_server=v1.56.1

source "$(dirname "${BASH_SOURCE[0]}")/provide.sh" stores

if [[ $conda ]]; then
  provide "$(IFS=_ && echo "${s3_servers[*]//=/-}")" from_conda "${s3_servers[@]}"
else
  say "micromamba is missing, so MinIO, SeaweedFS and Garage are skipped; install it to test them"
fi
provide_npm
provide "azurite-$azurite" from_npm "azurite@$azurite"
provide "fake-gcs-server-$fake_gcs_server" from_go "github.com/fsouza/fake-gcs-server@$fake_gcs_server"
echo "$PATH"
