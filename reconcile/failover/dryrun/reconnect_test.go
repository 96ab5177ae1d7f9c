package dryrun_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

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
				rec = reconciletest.WithRestart(rec, rule.restarts)
			}
			if got := dryrun.AwaitsReconnect(rec, reconciletest.Observe(t, w, rule.seen)); got != rule.waits {
				t.Errorf("waits: %t", got)
			}
		})
	}
}
