package failover_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// withRestart returns a copy of rec in which the latest assignment of node requests a restart.
func withRestart(rec *state.Record, node string) *state.Record {
	next, a := *rec, rec.Assignments[node]
	a.Serial++
	a.Restart = a.Serial
	next.Assignments = maps.Clone(rec.Assignments)
	next.Assignments[node] = a
	return &next
}

// sendersFor returns the WAL senders of a primary to which all other nodes are connected.
func sendersFor(rec *state.Record) (senders []pg.WALSender) {
	for _, n := range rec.Spec.Nodes {
		if n.Name != rec.Primary {
			senders = append(senders, pg.WALSender{Application: pg.ApplicationName(n.Name), State: "streaming"})
		}
	}
	return senders
}

func TestASwitchoverWaitsForReplicationAfterARestart(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, rule := range []struct {
		name, seen, restarts string
		waits                bool
	}{
		{"not in a healthy cluster", "", "", false},
		{"while the primary has no WAL sender for a standby", "a without-sender b", "", true},
		{"while a standby reports no stream", "b idle", "", true},
		{"while the primary has yet to stop", "", "a", true},
		{"while the primary starts", "a starting", "a", true},
		{"while a standby restarts", "b stopped", "b", true},
		{"not for a primary that has failed", "a stopped", "", false},
		{"not for a standby that is down", "b stopped", "", false},
		{"not for a standby that disconnected long ago", "b idle, unsent 1m", "", false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			rec := w.Record
			if rule.restarts != "" {
				rec = withRestart(rec, rule.restarts)
			}
			if got := failover.AwaitsReconnect(rec, reconciletest.Observe(t, w, rule.seen)); got != rule.waits {
				t.Errorf("waits: %t", got)
			}
		})
	}
}
