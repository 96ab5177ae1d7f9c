#!/bin/bash
# Usage: emulate.sh PROGRAM ARGUMENT...
#
# Runs a test program for arm64 under QEMU. arm64.sh passes this script to "go test -exec", and sets the variables.
#
# Tests and PostgreSQL start the test program again, which would need a change of the whole machine's binfmt_misc. The
# program therefore finds a script in os.Args[0], which starts the emulator.
set -euo pipefail

dir=$(mktemp -d -p "$EMULATED_PROGRAMS")
cp "$1" "$dir/program"
script=$dir/${1##*/}
cat >"$script" <<END
#!/bin/sh
exec '$EMULATOR' -0 "\$0" '$dir/program' "\$@"
END
chmod -R 755 "$dir"
exec "$script" "${@:2}"
