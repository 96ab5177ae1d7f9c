package pgbouncer

import "testing"

func TestADrainWaitsOnlyForRecentClients(t *testing.T) {
	console := map[string]string{"addr": "unix", "connect_time": "2027-01-01 12:00:00 +0545"}
	pooled := map[string]string{"addr": "10.0.0.1", "connect_time": "2027-01-01 09:00:00 +0545"}
	if hasRecentClient([]map[string]string{console}) {
		t.Error("the drain waits for its own session")
	}
	for connected, want := range map[string]bool{
		"2027-01-01 12:00:00 +0545": true,
		"2027-01-01 11:59:59 +0545": true,
		"2027-01-01 11:59:58 +0545": false,
		"":                          true,
	} {
		clients := []map[string]string{{"addr": "10.0.0.1", "connect_time": connected}, pooled, console}
		if got := hasRecentClient(clients); got != want {
			t.Errorf("a client that has connected at %q: got %t", connected, got)
		}
	}
}
