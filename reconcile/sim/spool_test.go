package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// failOverWithLag makes the replay of standby c fall behind, and fails the primary a. It returns after the choice.
func failOverWithLag(t *testing.T, seed uint64, layout string) *World {
	t.Helper()
	w := newConverged(t, seed, layout)
	c := w.byName["c"]
	w.InjectFault(ReplayLags, "c")
	w.InjectFault(ReplayPaused, "c")
	w.runUntil(t, "c lags", func() bool { return c.disk.flushed-c.server.replayed > 150 })
	w.runUntil(t, "b has all WAL of c", func() bool {
		return w.byName["b"].disk.flushed >= len(c.disk.wal)
	})
	w.InjectFault(HostDies, "a")
	w.runUntil(t, "there is a new primary", func() bool { return w.Record.Primary != "" && w.Record.Primary != "a" })
	return w
}

// withSpooledCommits returns a World in which only the primary b and the spool of c have the latest commits.
func withSpooledCommits(t *testing.T, seed uint64) *World {
	t.Helper()
	w := failOverWithLag(t, seed, "a b c")
	before, c := len(w.acks.all), w.byName["c"]
	w.runUntil(t, "commits continue", func() bool { return len(w.acks.all) > before+20 })
	if last := w.acks.all[len(w.acks.all)-1]; c.has(last) || !c.store.has(last) {
		t.Fatalf("the commits have waited for the replay on c\n%s", w.Transcript(100))
	}
	return w
}

func TestSpoolEndsWhenItsStandbyHasCaughtUp(t *testing.T) {
	w := withSpooledCommits(t, 1)
	c := w.byName["c"]
	w.InjectFault(ReplayLags, "c")
	w.runUntil(t, "c streams from the primary", func() bool {
		if w.Record.Assignments["c"].Data.CatchingUp() {
			t.Fatalf("the spool was abandoned\n%s", w.Transcript(100))
		}
		return c.isSentWAL() && c.store.SystemID == 0
	})
}

func TestSpoolOutlastsInterruptions(t *testing.T) {
	for name, interrupt := range map[string]func(*World){
		"the primary's server exits": func(w *World) { w.InjectFault(ServerDies, "b") },
		"the standby's ramd restarts": func(w *World) {
			w.byName["c"].ramd = nil
			w.byName["c"].startRamd()
		},
	} {
		w := withSpooledCommits(t, 1)
		interrupt(w)
		before := len(w.acks.all)
		w.runUntil(t, "commits continue", func() bool { return len(w.acks.all) > before+20 })
		if !w.Record.Assignments["c"].Spools() {
			t.Errorf("%s: the spool has ended\n%s", name, w.Transcript(100))
		}
	}
}

func TestPredictionsIncludeTheSpool(t *testing.T) {
	w := withSpooledCommits(t, 1)
	obs := w.byName[w.leaders()[0]].observed()
	if !obs.ReceivesWAL(w.Record, "c") || failover.PauseBlocker(w.Record, obs) == "" {
		t.Error("commits are not known to depend on the spool")
	}
	w.loseSecondPrimary()
	w.runUntil(t, "a failover begins", func() bool { return w.Record.Failover != nil })
	w.runFor(t, 50)
	obs = w.byName[w.leaders()[0]].observed()
	if p := dryrun.PreviewOf(w.Record, obs, state.KindFailover, "c", failover.Consent{}); p.Rejected() {
		t.Errorf("a failover without data loss is rejected: %s", p.Rejections.String())
	}
}

func TestNoSpoolIfAnotherStandbyConfirms(t *testing.T) {
	if w := failOverWithLag(t, 1, "a b c d"); w.Record.Assignments["c"].Data.Spooled() {
		t.Errorf("c has a spool\n%s", w.Transcript(100))
	}
}

// loseSecondPrimary replaces the primary b with the earlier primary, which only votes and promises.
func (w *World) loseSecondPrimary() {
	w.InjectFault(HostDies, "b")
	w.InjectFault(HostStarts, "a")
}

func TestStandbyIsPromotedWithItsSpool(t *testing.T) {
	for seed := range uint64(6) {
		w := withSpooledCommits(t, seed)
		if w.loseSecondPrimary(); seed%2 == 0 {
			w.InjectFault(HostDies, "c")
			w.InjectFault(HostStarts, "c")
		}
		w.runUntil(t, "c is promoted", func() bool { return w.byName["c"].server.writable() })
		noError(t, w.Recover(6000))
	}
}

func TestSpoolThatLostWALPreventsFailover(t *testing.T) {
	for _, fault := range []Fault{StoreWiped, StoreDamaged} {
		w := withSpooledCommits(t, 1)
		w.loseSecondPrimary()
		w.InjectFault(fault, "c")
		if w.runFor(t, 3000); w.Record.Primary == "c" || !w.Record.Assignments["c"].Data.CatchingUp() {
			t.Fatalf("%s: the promise of c counts\n%s", fault, w.Transcript(100))
		}
		noError(t, w.Recover(6000))
	}
}

func TestIgnoredSpoolIsDetected(t *testing.T) {
	w := withSpooledCommits(t, 1)
	w.Mutate(Mutation{Observed: func(_ *state.Record, obs *state.Observed) {
		if v := obs.Nodes["c"]; v.Report.Spool != nil {
			v.Report.Spool = &state.SpoolReport{Serial: v.Report.Spool.Serial}
			obs.Nodes["c"] = v
		}
	}})
	w.loseSecondPrimary()
	if err := w.Run(3000, 0); err == nil || !strings.HasPrefix(err.Error(), "S2") {
		t.Errorf("got %v, want a violation of S2", err)
	}
}

// Random faults rarely meet a spool, so each seed begins with one.
func TestFaultsDuringASpoolLoseNoWrite(t *testing.T) {
	layouts := []string{"a b c", "a b c d; k=2", "a b c", "a b c w(wal); k=2", "a b c d(priority=0)"}
	for seed := range Seeds(t, SeedCount(t, 30, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := failOverWithLag(t, seed, layouts[seed%uint64(len(layouts))])
			w.AllowReplayFaults()
			w.AllowStoreFaults()
			[]func(){w.AllowChanges, w.AllowPartialFaults, w.AllowStorageFaults, w.AllowRollback}[seed%4]()
			w.runFor(t, w.random.IntN(200))
			noError(t, w.Run(800, 25))
			noError(t, w.Recover(6000))
			t.Log(w.spoolsUsed, "spools have confirmed WAL")
		})
	}
}

// Commits depend on c, because a is down. The witnesses keep a majority.
func TestRemovedStandbyStaysWhileCommitsDependOnIt(t *testing.T) {
	const others = " u(witness) v(witness) w(witness)"
	for _, lags := range []bool{true, false} {
		var w *World
		if lags {
			w = failOverWithLag(t, 1, "a b c"+others)
		} else {
			w = newConverged(t, 1, "a b c"+others)
			w.InjectFault(HostDies, "a")
			w.runUntil(t, "there is a new primary", func() bool { return w.Record.Primary != "" && w.Record.Primary != "a" })
		}
		w.runUntil(t, "the sync set is effective", func() bool { return w.Record.Sync.Settled() })
		primary := w.Record.Primary
		removed, next := strings.Trim("bc", primary), *w.Record.Spec
		next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n spec.Node) bool { return n.Name == removed })
		noError(t, w.Accept(&next))
		w.runFor(t, 800) // a new leader first waits for the report of the dead node
		before := len(w.acks.all)
		if w.runFor(t, 100); len(w.acks.all) == before {
			t.Errorf("lags %t: commits wait for the dead node: %+v", lags, w.Record.Sync)
		}
		w.InjectFault(HostDies, primary)
		w.InjectFault(HostStarts, "a")
		w.runUntil(t, "the removed node is promoted", func() bool { return w.byName[removed].server.writable() })
		w.checkPrimaryHas(t, slices.Clone(w.acks.all))
	}
}

// ram cannot distinguish an empty spool from a lost one after a restart of ramd, so the failover waits.
func TestAnOperatorKeepsAPrimaryThatWasLostBeforeItsPromotion(t *testing.T) {
	w := failOverWithLag(t, 1, "a b c")
	acknowledged := slices.Clone(w.acks.all)
	w.loseSecondPrimary()
	w.runUntil(t, "a failover begins", func() bool { return w.Record.Failover != nil })
	w.InjectFault(RamdDies, "c")

	noError(t, w.Recover(9000))
	if w.Record.Primary != "b" || !w.Record.Decisions[len(w.Record.Decisions)-1].Input.AcceptLoss {
		t.Errorf("the primary is %s, want b with an operator's consent\n%s", w.Record.Primary, w.Transcript(100))
	}
	w.checkPrimaryHas(t, acknowledged)
}
