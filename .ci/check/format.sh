#!/bin/bash
# Fails if gofumpt would change a file.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

unformatted=$(go run mvdan.cc/gofumpt -l .)
if [[ $unformatted ]]; then
  printf 'not formatted; run make fmt:\n%s\n' "$unformatted" >&2
  exit 1
fi
