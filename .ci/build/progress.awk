# Shows the output of "go build -v" as a progress line on a terminal, and as an occasional line in a log, because the
# first build downloads and compiles for minutes. Errors pass through.
function tell(line) { if (terminal) { printf "\r\033[K%s", line; shown = 1 } else if (n % 100 == 1) print line; fflush() }
function clear() { if (shown) printf "\r\033[K"; shown = 0 }
BEGIN { terminal = system("test -t 1") == 0 }
/^go: downloading / { n++; tell("downloading module " n ": " $3); next }
/^[a-z][^ ]*$/ { if (!compiling++) n = 0; n++; tell("compiling package " n ": " $0); next }
{ clear(); print; fflush() }
END { clear() }
