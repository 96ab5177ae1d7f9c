package liveness_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

// A standby that has yet to replay the cause accepts logins only until its promotion.
func TestOnlyACurrentStandbyShowsThatRejectedLoginsAreLocal(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	for _, rule := range []struct {
		name, seen string
		bytes      pg.LSN
		lag        time.Duration
		failed     bool
	}{
		{"it has replayed everything", "", 0, 0, true},
		{"it keeps up with a write load", "", 1 << 20, 20 * time.Millisecond, true},
		{"it lags in replay", "", 100, 4 * time.Second, false},
		{"its lag is not known", "", 100, 0, false},
		{"it does not stream", "b idle", 0, 0, false},
	} {
		obs := reconciletest.Observe(t, w, "a rejects-logins 5s; "+rule.seen)
		a := obs.Nodes["a"]
		server := &a.Report.Server
		server.LSN, server.Senders = server.LSN+rule.bytes, slices.Clone(server.Senders)
		server.Senders[0].ReplayLag = rule.lag
		obs.Nodes["a"] = a
		if reason, _ := liveness.PrimaryFailure(w.Record, obs); (reason != "") != rule.failed {
			t.Errorf("%s: the failure is %q", rule.name, reason)
		}
	}
}
