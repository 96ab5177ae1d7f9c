package sim

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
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
		w.runLeases(t, 7) // longer than the grace period
		w.wantCommits(t, primary, original)
	})
}

func TestAPrimarySurvivesAnIsolationWithinItsGracePeriod(t *testing.T) {
	for name, suspends := range map[string]bool{"current guard": false, "guard of version 0.2": true} {
		t.Run(name, func(t *testing.T) {
			withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
				original := primary.server
				primary.guard.suspends = suspends
				w.Pause(true)
				noError(t, w.Run(100, 0))
				w.isolate(primary)
				w.runLeases(t, 3)
				clear(w.blocked)
				w.runLeases(t, 1)
				w.wantCommits(t, primary, original)
			})
		})
	}
}

// staleLimit is the time for which the guarantees let a replaced primary serve reads, with a margin for its clock.
const staleLimit = 31 * time.Second

func TestAReplacedPrimaryWithoutRamdShutsDown(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		original := primary.server
		w.shutDownRamd(primary)
		w.runLeases(t, 7)
		w.wantCommits(t, primary, original)
		w.isolate(primary)
		w.runLeases(t, 1)
		if w.Failovers() == 0 {
			t.Fatalf("a lease after its isolation, %s is not replaced\n%s", primary.name, w.Transcript(30))
		}
		noError(t, w.Run(int((staleLimit-w.Record.Timeouts().Lease)/tick), 0))
		if primary.server != nil {
			t.Fatalf("%s still serves reads\n%s", primary.name, w.Transcript(30))
		}
	})
}

func TestAPrimaryWhoseRamdWasKilledIsReplacedAfterItsGracePeriod(t *testing.T) {
	withEachDriver(t, "a b c", func(t *testing.T, w *World, primary *host) {
		original := primary.server
		w.killRamd(primary)
		w.runLeases(t, 3)
		w.wantCommits(t, primary, original)
		w.runLeases(t, 4)
		if w.Failovers() == 0 {
			t.Fatalf("%s is not replaced\n%s", primary.name, w.Transcript(30))
		}
	})
}

// The operator is mistaken: only ramd is down, and the primary commits with a standby that gives no promise. A takeover
// and ramd recover rest on the same confirmation.
func TestAConfirmedStopDoesNotShortenTheGracePeriod(t *testing.T) {
	w := newConverged(t, 1, "a b c d e; k=1")
	old := w.byName[w.Record.Primary]
	w.killRamd(old)
	w.killRamd(w.byName[w.Record.Sync.Current.Members[0]])
	w.acceptLoss()
	w.runUntil(t, "the request is committed", func() bool {
		if h := w.quorumLeader(); h != nil && w.Record.Failover == nil {
			consent := failover.Consent{Loss: true, OldPrimaryStopped: true}
			begin := failover.BeginRequested(w.Record, state.KindFailover, "", consent)
			w.decide(h, state.Command{BeginFailover: begin}, "begins the requested failover")
		}
		return w.Record.Failover != nil
	})
	w.runUntil(t, "another node is chosen", func() bool { return w.Record.Primary != "" })
	if old.server != nil {
		t.Fatalf("%s was chosen while %s commits\n%s", w.Record.Primary, old.name, w.Transcript(30))
	}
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

// RunsServer reports whether PostgreSQL has any process on a node.
func (w *World) RunsServer(node string) bool { return w.byName[node].server != nil }
