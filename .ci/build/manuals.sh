#!/bin/bash
# Usage: manuals.sh VERSION DATE
#
# Writes the manual pages, the shell completions and the license notices of the packages to bin/manuals.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

rm -rf bin/manuals
go run ./cmd/packages bin/manuals "$1" "$2"
gzip -9n bin/manuals/man/*.1
cp cmd/packages/notice bin/manuals/NOTICE
# go-libzstd.sh links these libraries statically, if they are installed.
for license in /usr/share/doc/{libzstd1,libc6}/copyright; do
  [[ ! -e $license ]] || cat "$license" >>bin/manuals/NOTICE
done
