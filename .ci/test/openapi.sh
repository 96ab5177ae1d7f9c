#!/bin/bash
# Lints the OpenAPI document with Redocly, generates a client with oapi-codegen, and operates a real cluster through
# that client. It requires bin/ramd and bin/ramctrl (make build), and installs Node.js if it is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

source .ci/install/provide.sh openapi
provide_npm
exec 9>&- # the cluster must not inherit the lock of the cache

readonly document=$PWD/cmd/internal/server/httpapi/openapi.json client=$PWD/testscripts/openapi/client
PATH=$PWD/bin:$PATH
work=$(mktemp -d)
chmod 755 "$work" # PostgreSQL runs as another user

cleanup() {
  ramctrl dev down --dir "$work/cluster" >/dev/null 2>&1 || true
  rm -rf "$work" "$client/generated.go"
}
trap cleanup EXIT

REDOCLY_TELEMETRY=off npx --yes @redocly/cli@2.77.0 lint "$document"

echo 'openapi: generating a client'
(cd "$client" && go tool oapi-codegen -generate types,client -package main -o generated.go "$document" && go build -o "$work/client" .)

# Avoid the example's addresses, which may be in use.
version=$( (ls -d /usr/lib/postgresql/*/bin /usr/pgsql-*/bin 2>/dev/null || true) | grep -oE '[0-9]+/bin' | cut -d/ -f1 | sort -n | tail -n1)
sed -E "s/127\.0\.0\.1([123])\"/127.0.77.1\1\"/; s/^( *version *=) *[0-9]+/\1 $version/; s/cluster \"demo\"/cluster \"openapi\"/" examples/quickstart.hcl >"$work/cluster.hcl"
ramctrl dev up --dir "$work/cluster" "$work/cluster.hcl"
eval "$(ramctrl dev env --dir "$work/cluster")"
ramctrl apply "$work/cluster.hcl" --auto-approve
echo 'openapi: the client operates the cluster'
"$work/client" "http://${RAM_ADDR%%,*}" "$(cat "$RAM_TOKEN_FILE")"
