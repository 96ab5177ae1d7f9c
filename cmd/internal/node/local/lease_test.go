package local

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/failover/liveness"
)

func TestOnlySignificantLeaseChangesAreSentToTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known := liveness.Lease{Term: 3, Until: time.Now().Add(5 * time.Second)}
		time.Sleep(time.Second)
		for _, test := range []struct {
			name  string
			newer liveness.Lease
			want  bool
		}{
			{"one heartbeat later", liveness.Lease{Term: 3, Until: known.Until.Add(250 * time.Millisecond)}, false},
			{"a second later", liveness.Lease{Term: 3, Until: known.Until.Add(time.Second)}, true},
			{"another term", liveness.Lease{Term: 4, Until: known.Until.Add(250 * time.Millisecond)}, true},
			{"another kind", liveness.Lease{Term: 3, Until: known.Until, Delegable: true}, true},
			{"another grace period", liveness.Lease{Term: 3, Until: known.Until, Grace: time.Second}, true},
			{"a shorter lease", liveness.Lease{Term: 3, Until: known.Until.Add(-time.Millisecond)}, true},
		} {
			if got := worthReplacing(known, test.newer); got != test.want {
				t.Errorf("%s: sent to the guard: %t, want %t", test.name, got, test.want)
			}
		}
		time.Sleep(5 * time.Second)
		if !worthReplacing(known, liveness.Lease{Term: 3, Until: known.Until.Add(time.Millisecond)}) ||
			!worthReplacing(liveness.Lease{}, liveness.Lease{Term: 0, Until: time.Now()}) {
			t.Error("a lease is not sent to a guard that has no valid one")
		}
	})
}
