package serverlog

import (
	"regexp"
	"slices"
	"strconv"
)

// childCrash matches the English messages with which the postmaster logs the crash of a child. The exit codes 0 and 1
// are no crashes. See LogChildExit in PostgreSQL's postmaster.c.
var childCrash = regexp.MustCompile(`^.*? \(PID \d+\) (?:was terminated by signal (\d+)|exited with exit code (?:[2-9]|\d\d))`)

// CrashSignal returns the signal that caused the last crash of a server process in the lines of a log. It returns zero
// if there is no crash, or if that process has exited by itself.
func CrashSignal(lines []string) int {
	for _, line := range slices.Backward(lines) {
		m := messageStart.FindStringSubmatchIndex(line)
		if m == nil || line[0] == '\t' || line[m[2]:m[3]] != "LOG" {
			continue
		}
		if crash := childCrash.FindStringSubmatch(line[m[1]:]); crash != nil {
			signal, _ := strconv.Atoi(crash[1])
			return signal
		}
	}
	return 0
}
