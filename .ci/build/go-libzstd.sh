#!/bin/bash
# Runs go with the given arguments, so that ramd compresses with libzstd if that can be linked for GOARCH. This needs
# Debian's or Ubuntu's gcc and libzstd-dev for that architecture. The programs are static in either case.
set -euo pipefail

architecture=$(go env GOARCH)
declare -A compilers=([amd64]=x86_64-linux-gnu-gcc [arm64]=aarch64-linux-gnu-gcc)
compiler=${compilers[$architecture]:-false}

if echo 'int main(void) { return 0; }' | "$compiler" -include zstd.h -x c - -static -lzstd -o /dev/null 2>/dev/null; then
  # With netgo and osusergo, Go looks up hosts and users as it does without cgo. The C library would load NSS modules.
  GOFLAGS="$(go env GOFLAGS) -tags=libzstd,netgo,osusergo"
  export GOFLAGS CGO_ENABLED=1 CC=$compiler CGO_LDFLAGS=-static
else
  echo "no gcc with libzstd-dev for $architecture: ramd will compress with the slower Go encoder" >&2
  export CGO_ENABLED=0
fi
exec go "$@"
