package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// runFor advances the simulation by a number of ticks without injecting faults.
func (w *World) runFor(t *testing.T, ticks int) {
	t.Helper()
	if err := w.Run(ticks, 0); err != nil {
		t.Fatal(err)
	}
}

// rollBackDuringPowerFailure stops all hosts after one has written for the given number of ticks beyond its snapshot,
// and returns that host to the snapshot. It returns the writes that were acknowledged by then.
func (w *World) rollBackDuringPowerFailure(t *testing.T, h *host, ticks int) []ack {
	t.Helper()
	w.takeSnapshot(h)
	w.runFor(t, ticks)
	acknowledged := append([]ack(nil), w.acks.all...)
	w.rollBack(h)
	w.failPower(h)
	return acknowledged
}

func (w *World) checkPrimaryHas(t *testing.T, acknowledged []ack) {
	t.Helper()
	if err := w.Recover(6000); err != nil {
		t.Fatal(err)
	}
	for _, a := range acknowledged {
		if p := w.byName[w.Record.Primary]; !p.has(a) {
			t.Fatalf("%s lacks write %d\n%s", p.name, a.id, w.Transcript(100))
		}
	}
}

// The snapshot is newer than the watermark, so only the standbys show that the primary has lost WAL.
func TestPrimaryFromSnapshotLosesNoWriteInAnyStartOrder(t *testing.T) {
	for seed, order := range []string{"abc", "acb", "bac", "bca", "cab", "cba"} {
		for _, pause := range []int{0, 30, 600} {
			t.Run(fmt.Sprintf("%s/%d", order, pause), func(t *testing.T) {
				w := newConverged(t, uint64(seed), "a b c")
				acknowledged := w.rollBackDuringPowerFailure(t, w.byName[w.Record.Primary], 100)
				for _, name := range order {
					w.startHost(w.byName[string(name)])
					w.runFor(t, pause)
				}
				w.checkPrimaryHas(t, acknowledged)
			})
		}
	}
}

// The leader decides on the last report from before the reboot, and its permit reaches the new ramd.
func TestPermitFromBeforeARebootIsNotUsed(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	manual := *w.Record.Spec
	manual.Failover.Automatic = false
	noError(t, w.Accept(&manual))
	w.runUntil(t, "b can lead", func() bool { return w.electable(w.byName["b"]) })
	w.moveLeader(w.byName["b"])
	a := w.byName["a"]
	w.runFor(t, 100)
	w.takeSnapshot(a)
	w.runFor(t, 50)
	acknowledged, outdated := slices.Clone(w.acks.all), w.Observed().Nodes["a"]
	outdated.Report.Server = pg.Server{State: pg.ServerStopped}
	permit := w.Record.Assignments["a"].Grant.StartPermit
	w.Mutate(Mutation{Observed: func(_ *state.Record, obs *state.Observed) {
		if obs.Nodes["a"].Report.ColdStart() {
			obs.Nodes["a"] = outdated
		}
	}})
	w.rollBack(a)
	for _, h := range w.hosts {
		w.startHost(h)
	}
	w.runUntil(t, "a permit is issued", func() bool { return w.Record.Assignments["a"].Grant.StartPermit > permit })
	w.Mutate(Mutation{})
	if w.runFor(t, 100); a.server != nil && !a.server.recovery {
		t.Fatalf("a has started without a check of its WAL\n%s", w.Transcript(50))
	}
	w.checkPrimaryHas(t, acknowledged)
}

// The leader issues a second permit while the server is starting with the first.
func TestWatermarkAdvancesAfterAnUnusedPermit(t *testing.T) {
	w := newConverged(t, 1, "a b c")
	a := w.Record.Assignments["a"]
	a.Serial++
	a.PermitStart(state.Report{})
	change := state.StateChange{Revision: w.Record.Revision, Assignments: []state.Assignment{a}}
	noError(t, w.Propose(state.Command{BeginStep: &state.BeginStep{Step: "revive/a", Change: change}}))
	w.runFor(t, 100)
	before := w.Record.Watermark
	if w.runFor(t, int(2*liveness.WatermarkInterval/tick)); w.Record.Watermark == before {
		t.Errorf("the watermark stays at %+v", before)
	}
}

// The only standby returns from a snapshot, and forms a majority with the witness before the primary is back.
func TestStandbyFromSnapshotIsNotPromotedBelowTheWatermark(t *testing.T) {
	w := newConverged(t, 1, "a b w(witness)")
	acknowledged := w.rollBackDuringPowerFailure(t, w.byName["b"], int(2*liveness.WatermarkInterval/tick))
	w.startHost(w.byName["b"])
	w.startHost(w.byName["w"])
	w.runFor(t, 1000)
	if pending := w.PendingWork(); !strings.Contains(pending, "may have returned to an earlier state") {
		t.Fatalf("the failover does not wait for the old primary: %s", pending)
	}
	w.checkPrimaryHas(t, acknowledged)
}

// The snapshot is newer than the watermark, and all hosts start together.
func TestStandbyFromSnapshotDoesNotReplaceAnAvailablePrimary(t *testing.T) {
	for seed := range uint64(10) {
		w := newConverged(t, seed, "a b w(witness)")
		w.checkPrimaryHas(t, w.rollBackDuringPowerFailure(t, w.byName["b"], 100))
	}
}

// After a power failure one standby stays down. It may have writes that the primary has lost.
func TestPrimaryWithoutItsStandbyContinuesOnANewTimeline(t *testing.T) {
	for _, text := range []string{"a b w(witness)", "a b w(witness); async"} {
		t.Run(text, func(t *testing.T) {
			w := newConverged(t, 1, text)
			a, timeline := w.byName["a"], w.byName["a"].disk.timeline()
			w.failPower(a)
			w.startHost(a)
			w.startHost(w.byName["w"])
			w.runFor(t, 1000)
			if !strings.Contains(text, "async") {
				if a.server != nil {
					t.Fatalf("the primary was started without the operator's consent\n%s", w.Transcript(50))
				}
				w.requestFailover(w.quorumLeader(), "failover", "", true)
			}
			w.runUntil(t, "the primary accepts writes", func() bool { return a.server.writable() })
			if a.disk.timeline() == timeline {
				t.Errorf("the primary continues timeline %d", timeline)
			}
			w.checkPrimaryHas(t, w.acks.all)
		})
	}
}

// A choice that may lose writes is preceded by a transfer from the archive, even if the recipient is the old primary.
func TestBranchingPrimaryReplaysTheArchive(t *testing.T) {
	w := newConverged(t, 1, "a b w(witness); archive")
	a := w.byName["a"]
	w.failPower(a)
	w.startHost(a)
	w.startHost(w.byName["w"])
	w.runFor(t, 1000)
	w.requestFailover(w.quorumLeader(), "failover", "", true)
	w.runUntil(t, "the transfer begins", func() bool { return w.Record.Assignments["a"].FetchesFromArchive() })
	w.runUntil(t, "the transfer ends", func() bool { return !w.Record.Assignments["a"].FetchesFromArchive() })
	if len(w.Record.Failover.Transfers) == 0 {
		t.Fatalf("the transfer was abandoned\n%s", w.Transcript(30))
	}
	w.runUntil(t, "the primary accepts writes", func() bool { return a.server.writable() })
}

func TestFailoverContinuesIfABranchingPrimaryLosesItsData(t *testing.T) {
	w := newConverged(t, 1, "a b w(witness); async")
	a := w.byName["a"]
	w.failPower(a)
	w.startHost(a)
	w.startHost(w.byName["w"])
	w.runUntil(t, "a is to begin a new timeline", func() bool { return w.Record.Assignments["a"].KeepsOwnHistory() })
	a.crash()
	a.disk, w.dataLost = disk{}, true
	noError(t, w.Recover(6000))
}

// With two confirmations per commit, b and c suffice to show the acknowledged WAL, but d may have more.
func TestPrimaryAwaitsEveryMemberThatIsStarting(t *testing.T) {
	for seed := range uint64(10) {
		w := newConverged(t, seed, "a b c d; k=2")
		w.crashHost(w.byName["b"])
		w.crashHost(w.byName["c"])
		w.checkPrimaryHas(t, w.rollBackDuringPowerFailure(t, w.byName["a"], 30))
	}
}

// The witness has lost commits that the standby never had, and the primary is down. Other voters have the watermark.
func TestWitnessFromSnapshotPermitsNoFailoverBelowTheWatermark(t *testing.T) {
	w := newConverged(t, 1, "a b u(witness) v(witness) w(wal)")
	w.InjectFault(HostDies, "b")
	acknowledged := w.rollBackDuringPowerFailure(t, w.byName["w"], int(3*liveness.WatermarkInterval/tick))
	for _, name := range []string{"b", "u", "v", "w"} {
		w.startHost(w.byName[name])
	}
	w.runFor(t, 1000)
	if pending := w.PendingWork(); !strings.Contains(pending, "may have returned to an earlier state") {
		t.Fatalf("the failover does not wait for the old primary: %s", pending)
	}
	w.checkPrimaryHas(t, acknowledged)
}

// The snapshot is newer than the watermark, and only the primary and the witness had the commits.
func TestSnapshotLosesNoWriteThatAWitnessConfirmed(t *testing.T) {
	for _, name := range []string{"a", "w"} {
		for seed := range uint64(5) {
			w := withStandbyDown(t, seed)
			w.checkPrimaryHas(t, w.rollBackDuringPowerFailure(t, w.byName[name], 100))
		}
	}
}

func TestWitnessSnapshotsAmongFailovers(t *testing.T) {
	for seed := range Seeds(t, SeedCount(t, 10, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newConverged(t, seed, "a b w(wal)")
			w.OnlyFaults(HostDies, HostStarts, ServerDies, Isolated, NetworkWorks)
			for _, fault := range []func(*host){w.takeSnapshot, w.rollBack} {
				noError(t, w.Run(w.random.IntN(1500), 15))
				fault(w.byName["w"])
			}
			noError(t, w.Run(800, 15))
			noError(t, w.Recover(12000))
		})
	}
}

// Only b has the last WAL of the primary, which returns from a snapshot while b is still down. No write in that WAL was
// acknowledged, but on one timeline it would later count as more than the writes that were.
func TestTimelineIsNotContinuedWhileAnUnseenNodeMayHaveOtherWAL(t *testing.T) {
	for text, others := range map[string]string{
		"a(zone=x) b(zone=x) c(zone=y) w(wal,zone=z)": "cw",
		"a b c d w(witness); k=2":                     "cd",
		"a b(priority=0) c":                           "c",
	} {
		t.Run(text, func(t *testing.T) {
			w := newConverged(t, 1, text)
			a, b := w.byName["a"], w.byName["b"]
			if others == "c" {
				manual := *w.Record.Spec
				manual.Failover.Automatic = false
				noError(t, w.Accept(&manual))
				w.runFor(t, 50)
			}
			for _, name := range others {
				w.crashHost(w.byName[string(name)])
			}
			timeline, acknowledged := a.disk.timeline(), w.rollBackDuringPowerFailure(t, a, 30)
			if len(b.disk.wal) <= len(a.disk.wal) {
				t.Fatalf("b has no WAL that a has lost\n%s", w.Transcript(50))
			}
			for _, h := range w.hosts {
				if h != b {
					w.startHost(h)
				}
			}
			w.runUntil(t, "commits continue", func() bool { return len(w.acks.all) > len(acknowledged) })
			if w.Record.Primary != "a" || a.disk.timeline() == timeline {
				t.Fatalf("%s is the primary, and a is on timeline %d\n%s", w.Record.Primary, a.disk.timeline(), w.Transcript(50))
			}
			if loss := w.Record.Decisions[0].Decision.PossibleLoss; loss != "" {
				t.Errorf("the decision may lose %s", loss)
			}
			w.InjectFault(HostDies, "a")
			w.startHost(b)
			w.runFor(t, 1000)
			w.checkPrimaryHas(t, slices.Clone(w.acks.all))
		})
	}
}

// With three voters, no remaining host has a watermark from after the snapshot. The standby and the witness are then in
// the same state as after a power failure at the time of the snapshot, which must lead to a failover. The operator gets
// a warning, and the old primary's WAL is kept when it returns. The Raft of the simulation cannot lose an entry, so the
// snapshot follows the last watermark; TestWitnessReturnsFromSnapshot in testscripts/failures has an earlier one.
func TestWitnessFromSnapshotWithoutTheWatermarkIsReported(t *testing.T) {
	w := withStandbyDown(t, 1)
	before := w.Record.Watermark
	w.runUntil(t, "a watermark is recorded", func() bool { return w.Record.Watermark != before })
	w.runFor(t, 20)
	w.rollBackDuringPowerFailure(t, w.byName["w"], 50)
	w.startHost(w.byName["b"])
	w.startHost(w.byName["w"])
	w.runUntil(t, "b is chosen", func() bool { return w.Record.Primary == "b" })
	e, _ := w.Record.LastEventOf(func(e state.Event) bool { return e.Kind == state.EventPrimary })
	if e.Severity != state.Warning || !strings.Contains(e.Reason, "restored from a snapshot, commits may be missing that only node a has") {
		t.Errorf("the event has no warning: %+v", e)
	}
	if !failover.MayHaveLost(w.Record, "a") {
		t.Error("the WAL of a would not be saved")
	}
}

// A crash recovery that ramd has not observed cannot be told from a start on a snapshot.
func TestAnOperatorKeepsAPrimaryThatHasCrashedWithoutRamd(t *testing.T) {
	for _, faults := range [][]Fault{{RamdShutsDown, BackendDies}, {BackendDies, RamdShutsDown}} {
		w := newConverged(t, 1, "a b c")
		a := w.byName["a"]
		w.loseData(w.byName["b"]) // without b, no standby is known to have every write
		w.stopHost(w.byName["b"])
		for _, fault := range faults {
			w.InjectFault(fault, "a")
		}
		w.runUntil(t, "a has recovered", func() bool { return a.server.writable() })
		recovered := len(a.disk.wal)
		w.runUntil(t, "c has later WAL", func() bool { return w.byName["c"].disk.flushed > recovered })
		w.killServer(a)

		noError(t, w.Recover(9000))
		if w.Record.Primary != "a" || w.Record.Term == 1 {
			t.Errorf("%q: the primary is %s in term %d, want a in a later term\n%s", faults, w.Record.Primary, w.Record.Term,
				w.Transcript(60))
		}
	}
}

// RefuteWAL marks the data of a node as one that only a clone can repair, as a crash after a file copy does.
func (w *World) RefuteWAL(name string) {
	files := &w.byName[name].proofFiles
	files.proof = files.proof.Refute("a test has refuted it")
}

// RunConverted leaves a converted data directory as after an operator has started and stopped its server.
func (w *World) RunConverted(node string) {
	w.byName[node].upgrade.Started = true
	if node != w.Record.Primary {
		w.RefuteWAL(node)
	}
}

// A standby with WAL of its own cannot show that the primary has lost none, so some of these clusters need an operator.
func TestAPowerFailureAfterAStandbyHasRunAlone(t *testing.T) {
	for seed := range Seeds(t, 8) {
		w := newConverged(t, seed, "a b c(witness)")
		noError(t, w.Run(100, 0))
		if seed%2 == 1 {
			// The primary recovers from a crash while its ramd is down.
			w.InjectFault(RamdDies, "a")
			w.killBackend(w.byName["a"])
			noError(t, w.Run(150, 0))
		}
		w.runWithoutSignal(w.byName["b"])
		acknowledged := slices.Clone(w.acks.all)
		w.crashHosts("a", "b", "c")
		if err := w.Recover(3000); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		w.checkPrimaryHas(t, acknowledged)
	}
}

// The seeds select the files that are lost; see loseEvidenceOfRun. The check of S11 fails if the standby is started.
func TestAStandbyThatHasRunAloneIsClonedWhicheverFilesAreLost(t *testing.T) {
	for seed := range Seeds(t, 25) {
		w := newConverged(t, seed, "a b c")
		noError(t, w.Run(100, 0))
		w.runWithoutSignal(w.byName["b"])
		if err := w.Recover(3000); err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
	}
}

func TestAKeptPrimaryThatLacksAWriteIsDetected(t *testing.T) {
	w := newConverged(t, 1, "a b c u(witness) v(witness)")
	w.InjectFault(HostDies, "c")
	w.runFor(t, 100)
	w.crashHosts("a", "b")
	w.InjectFault(HostStarts, "c")
	w.runFor(t, 500)

	w.contract.keptPrimary = "c"
	w.requestFailover(w.quorumLeader(), state.KindFailover, "c", true)
	if err := w.Run(3000, 0); err == nil || !strings.HasPrefix(err.Error(), "S2: c is chosen, but lacks write") {
		t.Errorf("got %v, want a violation of S2", err)
	}
}
