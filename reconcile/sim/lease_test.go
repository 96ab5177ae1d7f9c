package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/spec"
)

const longLease, shortLease = 20 * time.Second, 2 * time.Second

// withLoweredLease runs a test with each driver, on an async cluster that has just accepted shortLease in place of
// longLease. The leader is not on the primary's host.
func withLoweredLease(t *testing.T, test func(t *testing.T, w *World, primary *host)) {
	for _, driver := range []string{"stepwise", "real loops"} {
		t.Run(driver, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, err := ParseSpec("a b c; async")
				noError(t, err)
				lowered := *c
				c.Failover.Lease, lowered.Failover.Lease = spec.Duration(longLease), spec.Duration(shortLease)
				w := New(1, c)
				noError(t, w.Accept(c))
				if driver != "stepwise" {
					useRealLoops(t, w, 1)
				}
				noError(t, w.Recover(12000))
				w.InjectFault(LeaderMoves, "b")
				noError(t, w.Run(200, 0))
				noError(t, w.Accept(&lowered))
				test(t, w, w.byName[w.Record.Primary])
			})
		})
	}
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// isolateUntilReplaced returns the time from the isolation of the primary to the choice of another. The World checks
// that its lease has expired by then (S1, S3).
func isolateUntilReplaced(t *testing.T, w *World, primary *host) time.Duration {
	t.Helper()
	began := w.now
	w.isolate(primary)
	for w.Record.Primary == "" || w.Record.Primary == primary.name {
		noError(t, w.Run(10, 0))
		if w.now-began > 2*longLease {
			t.Fatalf("the primary is not replaced: %s", w.PendingWork())
		}
	}
	noError(t, w.Run(1, 0))
	return w.now - began
}

func TestAFailoverWaitsOnlyForTheLeaseThatThePrimaryConfirmed(t *testing.T) {
	withLoweredLease(t, func(t *testing.T, w *World, primary *host) {
		noError(t, w.Run(int((longLease+5*time.Second)/tick), 0))
		if took := isolateUntilReplaced(t, w, primary); took > longLease/2 {
			t.Errorf("the failover took %s with a lease of %s", took, shortLease)
		}
	})
}

func TestAFailoverWaitsForALeaseFromBeforeItWasLowered(t *testing.T) {
	for _, after := range []time.Duration{0, 2 * shortLease} {
		withLoweredLease(t, func(t *testing.T, w *World, primary *host) {
			noError(t, w.Run(int(after/tick), 0))
			if took := isolateUntilReplaced(t, w, primary); took < longLease-after {
				t.Errorf("%s after the change, the failover took only %s", after, took)
			}
		})
	}
}
