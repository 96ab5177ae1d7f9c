package serverlog

import "testing"

func TestCrashSignal(t *testing.T) {
	const killed = "2026-01-01 [7] LOG:  server process (PID 12) was terminated by signal 9: Killed"
	for last, want := range map[string]int{
		"2026-01-01 [7] LOG:  terminating any other active server processes":                                           9,
		`2026-01-01 [7] LOG:  background worker "logical replication launcher" (PID 13) exited with exit code 1`:       9,
		"2026-01-01 [8] ERROR:  server process (PID 13) was terminated by signal 6":                                    9,
		`2026-01-01,,LOG,00000,"client backend (PID 13) was terminated by signal 11: Segmentation fault",,,"postgres"`: 11,
		"2026-01-01 [7] LOG:  server process (PID 13) exited with exit code 2":                                         0,
	} {
		if got := CrashSignal([]string{killed, last, ""}); got != want {
			t.Errorf("after %q: got %d, want %d", last, got, want)
		}
	}
}
