package sim

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// archivedWrites returns the acknowledged writes that the archive has.
func (w *World) archivedWrites() []ack {
	archived := w.repository.latest().wal
	return slices.DeleteFunc(slices.Clone(w.acks.all), func(a ack) bool { return a.at > len(archived) || archived[a.at-1].id != a.id })
}

// commitMore waits for further commits, and returns all acknowledged writes.
func (w *World) commitMore(t *testing.T) []ack {
	t.Helper()
	before := len(w.acks.all)
	w.runUntil(t, "commits continue", func() bool { return len(w.acks.all) > before+100 })
	return slices.Clone(w.acks.all)
}

// replacedBy waits until a node accepts writes as the primary, checks that it has some writes, and returns its decision.
func (w *World) replacedBy(t *testing.T, node string, writes []ack) state.Decision {
	t.Helper()
	h := w.byName[node]
	w.runUntil(t, "node "+node+" is the primary", func() bool { return w.Record.Primary == node && h.server.writable() })
	if i := slices.IndexFunc(writes, func(a ack) bool { return !h.has(a) }); i >= 0 {
		t.Fatalf("%s has only %d of %d writes\n%s", node, i, len(writes), w.Transcript(60))
	}
	return w.Record.Decisions[len(w.Record.Decisions)-1].Decision
}

// withFullWitness returns a World whose primary is lost, after its witness has removed archived WAL that b lacks.
func withFullWitness(t *testing.T, seed uint64) (*World, []ack) {
	t.Helper()
	w := newConverged(t, seed, "a b w(wal); archive")
	w.TakeBackup()
	w.InjectFault(HostDies, "b")
	acknowledged := w.commitMore(t)
	w.byName["w"].store.prune(lsn(len(w.repository.latest().wal)))
	w.InjectFault(HostDies, "a")
	w.InjectFault(HostStarts, "b")
	return w, acknowledged
}

func TestArchiveFillsTheGapToAFullWitness(t *testing.T) {
	for seed := range uint64(3) {
		w, acknowledged := withFullWitness(t, seed)
		if d := w.replacedBy(t, "b", acknowledged); d.PossibleLoss != "" {
			t.Errorf("the decision admits a loss: %+v", d)
		}
	}
}

func TestFailoverWaitsForAnUnreadableArchiveUnlessLossIsAccepted(t *testing.T) {
	for _, repaired := range []bool{true, false} {
		w, acknowledged := withFullWitness(t, 1)
		w.repository.unreadable = true
		w.runUntil(t, "the failover names the cause", func() bool {
			return w.quorumLeader() != nil && strings.Contains(w.PendingWork(), "cannot be read: connection refused")
		})
		if w.runFor(t, 500); w.Record.Primary != "" {
			t.Fatalf("node %s was chosen", w.Record.Primary)
		}
		recovering := func() bool { return failover.Decide(w.Record, w.Observed()).Recovering }
		if recovering() {
			t.Error("a stalled transfer counts as progress")
		}
		if repaired {
			w.repository.unreadable = false
			w.replacedBy(t, "b", acknowledged)
			continue
		}
		w.requestFailover(w.quorumLeader(), state.KindFailover, "", true)
		w.runUntil(t, "the last attempt counts as progress", recovering)
		if d := w.replacedBy(t, "b", nil); !strings.Contains(d.PossibleLoss, "the archive may have more WAL, but it cannot be read") {
			t.Errorf("the decision does not mention the archive: %+v", d)
		}
	}
}

func TestAcceptedLossSparesTheArchivedWrites(t *testing.T) {
	w := newConverged(t, 1, "a b c x(witness) y(witness); archive")
	w.TakeBackup()
	w.InjectFault(HostDies, "b")
	w.commitMore(t)
	w.crashHosts("a", "c")
	w.InjectFault(HostStarts, "b")
	w.runUntil(t, "node b runs", func() bool { return w.quorumLeader() != nil && w.Observed().Nodes["b"].Running() })
	w.requestFailover(w.quorumLeader(), state.KindFailover, "b", true)
	if d := w.replacedBy(t, "b", w.archivedWrites()); !strings.Contains(d.PossibleLoss, "has replayed the archive") {
		t.Errorf("the decision does not mention the archive: %+v", d)
	}
}

// The standby is cut off from the primary, but not from the node that has the WAL.
func TestPromotionFetchesFromANodeThatIsAhead(t *testing.T) {
	for rule, c := range map[string]struct {
		layout    string
		requested bool
	}{
		"in async mode, a standby with priority 0": {"a b c(priority=0); async", false},
		"with --to, another standby":               {"a b c", true},
		"with --to, a witness":                     {"a b c(wal)", true},
	} {
		t.Run(rule, func(t *testing.T) {
			w := newConverged(t, 1, c.layout)
			w.blocked[[2]string{"a", "b"}], w.blocked[[2]string{"b", "a"}] = true, true
			acknowledged := w.commitMore(t)
			w.runUntil(t, "node c has the writes", func() bool {
				last := acknowledged[len(acknowledged)-1]
				return w.quorumLeader() != nil && (w.byName["c"].has(last) || w.byName["c"].store.has(last))
			})
			if c.requested {
				w.requestFailover(w.quorumLeader(), state.KindFailover, "b", true)
				w.runUntil(t, "the failover begins", func() bool { return w.Record.Failover != nil })
			}
			w.crashHosts("a")
			w.replacedBy(t, "b", acknowledged)
		})
	}
}

// The old site also changes its primary after the WAN has failed.
func TestTakeoverReplaysTheArchive(t *testing.T) {
	for seed := range uint64(3) {
		w := newConverged(t, seed, eastAndWest+"; archive")
		w.TakeBackup()
		w.splitSites()
		w.commitMore(t)
		w.requestFailover(w.quorumLeader(), state.KindSwitchover, "b", false)
		w.runUntil(t, "the old site has a new timeline", func() bool { return w.byName["b"].server.writable() })
		w.commitMore(t)
		w.powerOffSite(t, "east")
		if p, _ := w.previewTakeover(w.byName["d"]); !strings.Contains(p.Loss.Text, "archive") {
			t.Errorf("the preview does not mention the archive: %s", p.Loss.Text)
		}
		archived := w.archivedWrites()
		w.takeOver(t, w.byName["d"])
		w.awaitCommits(t)
		w.checkPrimaryHas(t, archived)
	}
}

// Only the witness can confirm commits, and the primary no longer has the WAL that follows the stored WAL.
func TestWitnessWithOutdatedWALConfirmsCommitsAgain(t *testing.T) {
	for _, lost := range []string{"a", "b"} {
		t.Run("node "+lost+" is lost", func(t *testing.T) {
			w := newConverged(t, 1, "a b w(wal) x(witness) y(witness)")
			w.InjectFault(HostDies, "w")
			w.runFor(t, 1500)
			for _, name := range []string{"a", "b"} {
				d := &w.byName[name].disk
				d.slots["ram_w"].lost = true
				d.removeOldWAL()
			}
			w.runFor(t, 600)
			w.InjectFault(HostDies, lost)
			w.runFor(t, 600)
			w.InjectFault(HostStarts, "w")
			w.awaitCommits(t)
		})
	}
}
