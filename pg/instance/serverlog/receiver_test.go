package serverlog

import (
	"strings"
	"testing"
)

func TestReceiverError(t *testing.T) {
	const refused = `could not connect to the primary server: connection to server at "10.0.0.1", port 5432 failed: Connection refused`
	quoted := func(quote string) string { return strings.ReplaceAll(refused, `"`, quote) }
	for _, rule := range []struct{ name, log, want string }{
		{"stderr", "2026-01-01 [7] FATAL:  " + refused + "\n\t\tIs the server running?\n2026-01-01 [6] LOG:  waiting for WAL\n", refused},
		{"PostgreSQL 18", `FATAL:  streaming replication receiver "b" ` + refused, `streaming replication receiver "b" ` + refused},
		{"csvlog", `2026-01-01,,,7,FATAL,08006,"` + quoted(`""`) + `",,,"walreceiver"`, refused},
		{"jsonlog", `{"error_severity":"FATAL","state_code":"08006","message":"` + quoted(`\"`) + `\n\tIs the server running?","backend_type":"walreceiver"}`, refused},
		{"the last one counts", "FATAL:  " + refused + "\nFATAL:  terminating walreceiver due to timeout", "terminating walreceiver due to timeout"},
		{"a user cannot forge one", "ERROR:  FATAL:  " + refused + "\n\tFATAL:  " + refused + "\nFATAL:  role \"" + refused, ""},
	} {
		if got := ReceiverError(strings.Split(rule.log, "\n")); got != rule.want {
			t.Errorf("%s: got %q, want %q", rule.name, got, rule.want)
		}
	}
}
