package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// handovers lists the ways in which the primary a is replaced. begin returns when the failover has begun.
var handovers = []struct {
	name  string
	begin func(*testing.T, *World)
}{
	{"switchover", func(t *testing.T, w *World) {
		w.runUntil(t, "the switchover has begun", func() bool {
			if leader := w.quorumLeader(); leader != nil {
				w.requestFailover(leader, state.KindSwitchover, "b", false)
			}
			return w.Record.Failover != nil
		})
	}},
	{"postmaster dies", func(t *testing.T, w *World) {
		w.killServer(w.byName["a"])
		w.runUntil(t, "the term or the permit has changed", w.replacesOrRestarts())
	}},
	{"host returns", func(t *testing.T, w *World) {
		w.crashHost(w.byName["a"])
		w.runUntil(t, "the term or the permit has changed", w.replacesOrRestarts())
		w.startHost(w.byName["a"])
	}},
}

// replacesOrRestarts returns a condition that holds once the leader has acted on the failure of the primary a.
func (w *World) replacesOrRestarts() func() bool {
	term, permit := w.Record.Term, w.Record.Assignments["a"].Grant.StartPermit
	return func() bool { return w.Record.Term > term || w.Record.Assignments["a"].Grant.StartPermit > permit }
}

// hostLossClusters lists layouts that have enough nodes for commits without any one of them. Each commit tests the
// first three.
var hostLossClusters = []string{
	"a b c", "a b w(wal)", "a b c; async", "a b c d; k=2", "a b c d e; k=1", "a b w(witness); async",
	"a b w(witness); on_standby_loss=degrade", "a b c; archive",
}

// phase describes the state of a handover by everything that decides how it can continue.
func (w *World) phase() string {
	rec := w.Record
	parts := []string{fmt.Sprint(rec.Term, rec.Primary, rec.Sync)}
	if rec.Failover != nil {
		parts = append(parts, string(rec.Failover.Phase))
	}
	for _, h := range w.hosts {
		d := &h.disk
		parts = append(parts, fmt.Sprint(rec.Assignments[h.name].Duty.Kind, d.controlState, d.rewinding, d.files.Standby))
		if h.node.HasData() {
			parts = append(parts, fmt.Sprint(d.timeline()))
		} else {
			parts = append(parts, fmt.Sprint(h.store.promised, len(h.store.disk.history)))
		}
		if s := h.server; s != nil {
			parts = append(parts, fmt.Sprint(s.running, s.recovery, s.shuttingDown, s.promotedAt != 0, s.receiver != nil))
		}
	}
	return strings.Join(parts, "|")
}

// hostLoss is one case of TestOneLostHostNeverStopsWrites.
type hostLoss struct {
	cluster  string
	handover int
	seed     uint64
	// victim is the host that is lost, and phase the number of changes of World.phase before that.
	victim string
	phase  int
}

// run reports whether the handover has lasted until the phase.
func (c hostLoss) run(t *testing.T) (reached bool) {
	desired, err := ParseSpec(c.cluster)
	noError(t, err)
	desired.Failover.Detect, desired.Failover.Lease = spec.Duration(300*time.Millisecond), spec.Duration(time.Second)
	w := New(c.seed, desired)
	w.SkipEncoding()
	noError(t, w.Accept(desired))
	noError(t, w.Recover(6000))
	noError(t, w.Run(150, 0)) // the voters begin to grant leases
	victim := w.byName[c.victim]
	others := slices.DeleteFunc(slices.Clone(w.hosts), func(h *host) bool { return h == victim })
	// The seeds vary whether the victim is the Raft leader, and whether the successor has more WAL than the last node.
	leader := []*host{victim, others[len(others)-1]}[c.seed%2]
	w.runUntil(t, "the leadership has moved", func() bool {
		if w.quorumLeader() != leader {
			w.moveLeader(leader)
		}
		return w.quorumLeader() == leader
	})
	laggard := w.hosts[len(w.hosts)-1]
	laggard.slow = c.seed/2%2 == 1
	noError(t, w.Run(20, 0))

	handovers[c.handover].begin(t, w)
	for range c.phase {
		if w.converged() {
			return false
		}
		before := w.phase()
		w.runUntil(t, "the next phase", func() bool { return w.phase() != before || w.converged() })
	}
	w.crashHost(victim)
	laggard.slow = false
	if reason := w.safetyForbidsWrites(victim, handovers[c.handover].name == "host returns"); reason != "" {
		t.Log("writes may wait:", reason)
	} else {
		w.requireWrites(t, fmt.Sprintf("%+v", c))
	}
	noError(t, w.Recover(6000))
	return true
}

// requireWrites fails the test unless a write that begins from now on is acknowledged within a minute.
func (w *World) requireWrites(t *testing.T, name string) {
	t.Helper()
	begun := w.writes
	for range time.Minute / tick {
		noError(t, w.Run(1, 0))
		if n := len(w.acks.all); n > 0 && w.acks.all[n-1].id > begun {
			return
		}
	}
	t.Fatalf("%s: no write is acknowledged: %s\n%s", name, w.PendingWork(), w.Transcript(60))
}

// safetyForbidsWrites returns why writes must wait for a host that has just been lost, or an empty string. Each case
// follows a crash of the primary a; see "Losing a host during a change of primary" in
// examples/guides/reference/failures.md.
func (w *World) safetyForbidsWrites(lost *host, hasRestarted bool) string {
	a := w.byName["a"]
	rec := w.Record
	if lost == a {
		return ""
	}
	// S4: the restarted host may come from a snapshot, and the lost node may be the only other one with a commit.
	set := rec.Sync.Current
	undecided := rec.Failover != nil && rec.Failover.OldPrimary == a.name
	if hasRestarted && undecided && set.K == 1 && slices.Contains(set.Members, lost.name) {
		return "the WAL of node a cannot be compared with that of " + lost.name
	}
	// S2: a witness may have confirmed commits of the lost primary, which node a can replay only after a rewind.
	crashed := a.disk.dataDirectory().WasPrimary() && a.disk.controlState != "shut down"
	onlyWitnessFollows := len(rec.Spec.Nodes) == 3 && len(w.hosts[2].store.disk.history) > len(a.disk.history)
	if crashed && lost.name == rec.Primary && onlyWitnessFollows {
		return "node a has not been rewound, and only the witness has the WAL of " + lost.name
	}
	return ""
}

// losePrimaryAndSuccessor returns a World in which node b was isolated right after its promotion. Node a has WAL that b
// lacks, and b has WAL of a that c lacks.
func losePrimaryAndSuccessor(t *testing.T, seed uint64) *World {
	t.Helper()
	w := newConverged(t, seed, "a b c")
	a, b, c := w.byName["a"], w.byName["b"], w.byName["c"]
	w.blockPort(state.ServiceReplication, a, c)
	w.blockPort(state.ServiceReplication, b, c)
	w.runUntil(t, "node c lags", func() bool { return b.disk.flushed > len(c.disk.wal) })
	w.append(a)
	w.killServer(a)
	w.runUntil(t, "node b is promoted", b.server.writable)
	w.isolate(b)
	return w
}

// The sync set of node b has node a, which would confirm commits with its diverged WAL.
func TestAReturningPrimaryDoesNotRelyOnItsBranchedPredecessor(t *testing.T) {
	for seed := range uint64(10) {
		w := losePrimaryAndSuccessor(t, seed)
		a := w.byName["a"]
		w.runUntil(t, "node a starts as a standby", func() bool { return a.server != nil })
		w.stopRamd(a)
		w.healNet(nil)
		w.runUntil(t, "node b is the primary again", func() bool { return w.Record.Primary == "b" })
		if members := w.Record.Sync.Current.Members; slices.Contains(members, "a") {
			t.Fatalf("seed %d: the sync set is %v, want one without node a\n%s", seed, members, w.Transcript(40))
		}
		noError(t, w.Recover(6000))
	}
}

// The predecessor's shutdown checkpoint shows nothing once it has lost the proof of its WAL with ramd's directory.
func TestAnOperatorCanPromoteAnUnprovenPredecessor(t *testing.T) {
	for seed := range uint64(3) {
		w := newConverged(t, seed, "a b c(priority=0)")
		a, b := w.byName["a"], w.byName["b"]
		w.requestFailover(w.quorumLeader(), state.KindSwitchover, "b", false)
		w.runUntil(t, "node b is chosen", func() bool { return w.Record.Primary == "b" })
		w.killRamd(a) // before it learns that it is a standby
		w.runUntil(t, "node b is promoted", func() bool { return b.server.writable() })
		w.loseData(b)
		w.wipeRamd(a)

		noError(t, w.Recover(3000))
		if w.Record.Primary != "a" {
			t.Errorf("seed %d: the primary is %s, want a\n%s", seed, w.Record.Primary, w.Transcript(40))
		}
	}
}

func TestThePreviewOfAFailoverCountsOnThePredecessor(t *testing.T) {
	w := losePrimaryAndSuccessor(t, 1)
	manual := *w.Record.Spec
	manual.Failover.Automatic = false
	w.Record.Spec = &manual
	w.runUntil(t, "node b is unreachable", func() bool {
		leader := w.quorumLeader()
		return leader != nil && leader.observed().Nodes["b"].KnownUnreachable() && leader.observed().Nodes["c"].Running()
	})
	preview := dryrun.PreviewOf(w.Record, w.quorumLeader().observed(), state.KindFailover, "", failover.Consent{})
	if preview.To != "a" || preview.Rejected() || preview.Loss != nil {
		t.Errorf("the preview is %+v, want node a without a loss", preview)
	}
}

// Each host is lost in each phase of a switchover and of a failover, and does not return until writes have resumed.
func TestOneLostHostNeverStopsWrites(t *testing.T) {
	skipIfShort(t)
	clusters := hostLossClusters
	if !testenv.IsNightly() {
		clusters = clusters[:3]
	}
	for seed := range Seeds(t, SeedCount(t, 4, 250)) {
		for _, cluster := range clusters {
			desired, err := ParseSpec(cluster)
			noError(t, err)
			for i, handover := range handovers {
				for _, n := range desired.Nodes {
					t.Run(fmt.Sprintf("%s/%s/%s/seed=%d", cluster, handover.name, n.Name, seed), func(t *testing.T) {
						t.Parallel()
						for c, more := (hostLoss{cluster, i, seed, n.Name, 0}), true; more; c.phase++ {
							t.Run(fmt.Sprint("phase=", c.phase), func(t *testing.T) { more = c.run(t) })
						}
					})
				}
			}
		}
	}
}
