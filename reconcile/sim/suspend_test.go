package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/spec"
)

// withEachDriver runs a test on a converged cluster with the default timeouts, whose leader is not on the primary's host.
func withEachDriver(t *testing.T, layout string, test func(t *testing.T, w *World, primary *host)) {
	for _, driver := range []string{"stepwise", "real loops"} {
		t.Run(driver, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, err := ParseSpec(layout)
				noError(t, err)
				w := New(1, c)
				noError(t, w.Accept(c))
				if driver != "stepwise" {
					useRealLoops(t, w, 1)
				}
				noError(t, w.Recover(12000))
				w.InjectFault(LeaderMoves, "b")
				noError(t, w.Run(200, 0))
				test(t, w, w.byName[w.Record.Primary])
			})
		})
	}
}

// runLeases advances the simulation by a multiple of failover.lease.
func (w *World) runLeases(t *testing.T, n time.Duration) {
	t.Helper()
	noError(t, w.Run(int(n*w.Record.Timeouts().Lease/tick), 0))
}

func (w *World) wantCommits(t *testing.T, h *host, original *server) {
	t.Helper()
	before := len(w.acks.all)
	noError(t, w.Run(100, 0))
	if h.server != original || len(w.acks.all) == before {
		t.Fatalf("the original server of %s does not commit\n%s", h.name, w.Transcript(30))
	}
}

func TestAPrimaryWhoseStandbysConfirmNeedsNoQuorum(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		original := primary.server
		w.killRamd(w.byName["b"])
		w.killRamd(w.byName["c"])
		w.runLeases(t, 3)
		w.wantCommits(t, primary, original)
	})
}

func TestAnIsolatedPrimaryIsSuspendedAndResumed(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		original := primary.server
		w.Pause(true)
		noError(t, w.Run(100, 0))
		w.isolate(primary)
		w.runLeases(t, 2)
		if !original.suspended {
			t.Fatalf("the isolated primary is not suspended\n%s", w.Transcript(30))
		}
		clear(w.blocked)
		w.runLeases(t, 1)
		w.wantCommits(t, primary, original)
	})
}

func TestAReplacedPrimaryWithoutRamdIsSuspended(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		original := primary.server
		w.shutDownRamd(primary)
		w.runLeases(t, 2)
		w.wantCommits(t, primary, original)
		w.isolate(primary)
		noError(t, w.Run(int(w.Record.Timeouts().Lease*21/20/tick), 0))
		if w.Record.Primary == primary.name || !original.suspended {
			t.Fatalf("a lease after its isolation, %s is not replaced or still serves\n%s", primary.name, w.Transcript(30))
		}
	})
}

// A kill is the only fence of a primary that commits alone.
func TestAnAsyncPrimaryIsKilledWithoutAQuorum(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		async := *w.Record.Spec
		async.Replication.Mode = spec.ModeAsync
		noError(t, w.Accept(&async))
		noError(t, w.Recover(12000))
		for _, h := range w.hosts {
			if h != primary {
				w.killRamd(h)
			}
		}
		w.runLeases(t, 2)
		if primary.server != nil {
			t.Fatalf("the primary still runs\n%s", w.Transcript(30))
		}
	})
}
