package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// awaitTree runs until each connection in edges, such as "a>b b>c", is assigned and streams.
func (w *World) awaitTree(t *testing.T, edges string) {
	t.Helper()
	w.runUntil(t, "the tree is "+edges, func() bool {
		for edge := range strings.FieldsSeq(edges) {
			from, to, _ := strings.Cut(edge, ">")
			if h := w.byName[to]; !h.isSentWAL() || h.server.receiver.from.name != from || w.Record.SenderOf(to) != from {
				return false
			}
		}
		return true
	})
}

// recoverWithoutClones requires convergence, with the first data directory on every node.
func (w *World) recoverWithoutClones(t *testing.T) {
	t.Helper()
	if err := w.Recover(6000); err != nil {
		t.Fatal(err)
	}
	for _, h := range w.hosts {
		if h.disk.generation > 1 {
			t.Fatalf("%s was cloned again\n%s", h.name, w.Transcript(100))
		}
	}
}

func TestCascadeFallsBackAndReturnsWhileWALIsRecycled(t *testing.T) {
	w := newConverged(t, 1, "a b c d(upstream=c) e(upstream=d)")
	w.awaitTree(t, "a>b a>c c>d d>e")
	a := w.byName["a"]
	written := a.disk.flushed
	w.runUntil(t, "the primary releases the WAL that d and e have", func() bool {
		for _, h := range w.hosts {
			w.advanceSlots(h)
		}
		return a.disk.oldest > written+50
	})
	w.crashHost(w.byName["c"])
	w.runUntil(t, "d falls back", func() bool { w.advanceSlots(a); return w.Record.SenderOf("d") == "a" })
	w.awaitTree(t, "a>d d>e")
	w.recoverWithoutClones(t)
	w.awaitTree(t, "a>c c>d d>e")
}

func TestCascadeOutlivesTheRamdOfItsUpstream(t *testing.T) {
	w := newConverged(t, 1, "a b c d(upstream=c)")
	serial := w.Record.Assignments["d"].Serial
	w.killRamd(w.byName["c"])
	if err := w.Run(2000, 0); err != nil {
		t.Fatal(err)
	}
	if a := w.Record.Assignments["d"]; a.Serial != serial || !a.Cascaded() {
		t.Errorf("d was reassigned\n%s", w.Transcript(40))
	}
}

func TestCascadedStandbyConfirmsCommitsWhileNoOtherCan(t *testing.T) {
	for _, nodes := range []string{"a b c(upstream=b)", "a b c(upstream=d) d(priority=0)"} {
		w := newConverged(t, 1, nodes)
		w.crashHost(w.byName["b"])
		w.runUntil(t, "a commits", w.commitsOn("a"))
		w.recoverWithoutClones(t)
		if !w.Record.Assignments["c"].Cascaded() {
			t.Errorf("%s: c has not returned to its upstream", nodes)
		}
	}
}

func TestCascadeBypassesAnUpstreamThatRejectsIt(t *testing.T) {
	w := newConverged(t, 1, "a b c d(upstream=c)")
	w.byName["c"].server.hba = ""
	w.byName["d"].terminateReceiver()
	w.awaitTree(t, "a>d")
	if err := w.Run(1000, 0); err != nil {
		t.Fatal(err)
	}
	if follow := w.Record.Assignments["d"].Duty.Follow; follow.Bypassed != "c" || follow.Upstream.Node != "a" {
		t.Fatalf("d has returned at once\n%s", w.Transcript(40))
	}
	w.byName["c"].server.reload(w.byName["c"].disk.files)
	w.awaitTree(t, "c>d")
}

func TestCascadeIsReversedWithoutACycle(t *testing.T) {
	for seed := range uint64(5) {
		w := newConverged(t, seed, "a b c d(upstream=c) e(upstream=d)")
		next := copySpec(w.Record.Spec)
		next.Nodes[2].Upstream, next.Nodes[3].Upstream, next.Nodes[4].Upstream = "d", "e", ""
		if err := w.Accept(&next); err != nil {
			t.Fatal(err)
		}
		w.awaitTree(t, "a>e e>d d>c")
		w.recoverWithoutClones(t)
	}
}

func TestCascadedStandbyBecomesThePrimary(t *testing.T) {
	w := newConverged(t, 1, "a b c(upstream=b) d(upstream=b)")
	w.requestFailover(w.quorumLeader(), state.KindSwitchover, "c", false)
	w.runUntil(t, "c commits", w.commitsOn("c"))
	w.awaitTree(t, "c>a c>b b>d")
	w.recoverWithoutClones(t)
}

// d has the highest timeline, but lacks the commits that a has made since.
func TestCascadedStandbyOfAManualPromotionIsNotChosen(t *testing.T) {
	w := newConverged(t, 1, "a b c(priority=0) d(upstream=c) e")
	c, d := w.byName["c"], w.byName["d"]
	w.killRamd(c)
	w.killRamd(d)
	w.promoteManually(c)
	c.server.syncDefined = true // the commits of c are not the subject
	w.runUntil(t, "d follows c", func() bool { return d.disk.timeline() == 2 })
	w.crashHost(c)
	w.runUntil(t, "a commits", w.commitsOn("a"))
	w.Pause(true)
	w.startRamd(d)
	w.runUntil(t, "d reports", func() bool { return w.quorumLeader() != nil && w.Observed().Nodes["d"].Report.Server.Timeline == 2 })
	w.Pause(false)
	w.requestFailover(w.quorumLeader(), state.KindFailover, "d", false)
	w.runUntil(t, "there is a new primary", func() bool { return w.failovers > 0 })
	if w.Record.Primary == "d" {
		t.Error("d was chosen")
	}
}

func TestCascadeRelayIsReplacedOnlyWhenItFails(t *testing.T) {
	w := newConverged(t, 1, twoSiteTree)
	w.awaitTree(t, "a>x x>y x>z")
	w.crashHost(w.byName["x"])
	w.awaitTree(t, "a>y y>z")
	w.recoverWithoutClones(t)
	w.awaitTree(t, "a>y y>x y>z")
}

func TestDelayOutlastsSwitchoversAndRestarts(t *testing.T) {
	const delay = 20 * time.Second
	w := newConverged(t, 1, "a b c d(delay=20s)")
	d := w.byName["d"]
	settle := func() {
		t.Helper()
		w.runUntil(t, "the plan is empty", func() bool { return w.PendingWork() == "" })
		if s := d.server; s.receiver != nil || d.disk.rewoundForTerm != 0 || w.now-d.disk.wal[s.replayed-1].at < delay {
			t.Fatalf("the plan has waited for d, or ended its delay\n%s", w.Transcript(100))
		}
	}
	if err := w.Run(2100, 0); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{"b", "c"} {
		w.requestFailover(w.quorumLeader(), state.KindSwitchover, target, false)
		w.runUntil(t, target+" commits", w.commitsOn(target))
		settle()
	}
	if err := w.RequestAction(state.TriggerRestart, "a", "b", "c", "d"); err != nil {
		t.Fatal(err)
	}
	settle()
	w.recoverWithoutClones(t)
}

const twoSiteTree = "a(site=one) b(site=one) c(site=one) x(site=two) y(site=two) z(site=two)"

func TestCascadesAndDelaysBreakNoRule(t *testing.T) {
	trees := []string{
		"a b c(upstream=b)",
		"a b c d(upstream=c) e(upstream=d)",
		"a b c(priority=0) d(upstream=c) e(upstream=c,delay=2s)",
		"a b c(upstream=b) d(delay=3s) e(upstream=a); async",
		twoSiteTree,
	}
	optional := []func(*World){
		(*World).AllowTreeChanges, (*World).AllowChanges, (*World).AllowReplayFaults, (*World).AllowRollback,
	}
	for seed := range Seeds(t, SeedCount(t, 40, 4)) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := newConverged(t, seed, trees[seed%uint64(len(trees))])
			for bit, allow := range optional {
				if seed>>bit&1 == 1 {
					allow(w)
				}
			}
			for range 2 {
				if err := w.Run(1200, 15); err != nil {
					t.Fatal(err)
				}
				if err := w.Recover(9000); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestDegradedClusterTakesAStandbyFromItsCascade(t *testing.T) {
	for _, nodes := range []string{"a b c(upstream=b)", "a b c(upstream=d) d(priority=0)"} {
		for seed := range uint64(5) {
			w := newConverged(t, seed, nodes+"; on_standby_loss=degrade")
			w.crashHost(w.byName["b"])
			if err := w.Run(3000, 0); err != nil {
				t.Fatal(err)
			}
			if set := w.Record.Sync.Current; set.K != 1 || !slices.Contains(set.Members, "c") {
				t.Fatalf("%s: the sync set is %+v, although c can confirm commits\n%s", nodes, set, w.Transcript(40))
			}
			w.recoverWithoutClones(t)
			if !w.Record.Assignments["c"].Cascaded() {
				t.Errorf("%s: c has not returned to its upstream", nodes)
			}
		}
	}
}
