package sim_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

var (
	backupEnd = state.RestoreSource{Target: state.RecoveryTarget{Immediate: true}}
	// archiveEnd is the end of the archive, in a cluster whose primary archives its WAL.
	archiveEnd = state.RestoreSource{ArchivedUpTo: 1}
)

func restoreOf(r restore.Request) sim.Starter {
	return func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		return restore.Start(rec, obs, r)
	}
}

// restoring returns a world with the primary a, in which a restore has just been started.
func restoring(t *testing.T, seed uint64, r restore.Request) *sim.World {
	t.Helper()
	w := sim.New(seed, parse(t, operationSpec))
	running((*sim.World).TakeBackup, restoreOf(r))(t, w)
	return w
}

// advanceRestore runs without faults until the restore in progress satisfies a condition.
func advanceRestore(t *testing.T, w *sim.World, reached func(state.Operation) bool) {
	t.Helper()
	for ticks := 0; ; ticks++ {
		op := w.Record.ActiveOperation(restore.Name)
		if op != nil && reached(*op) {
			return
		}
		if err := w.Run(1, 0); err != nil || op == nil || ticks == 6000 {
			t.Fatalf("the restore is %+v: %v\n%s", op, err, w.Transcript(100))
		}
	}
}

func restorePhase(name string) func(state.Operation) bool {
	return func(op state.Operation) bool { return op.Phase.Name == name }
}

func checkRestored(t *testing.T, w *sim.World) {
	t.Helper()
	if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeDone || !w.IsRestored() {
		t.Fatalf("%+v\n%s", op, w.Transcript(100))
	}
}

func TestARestoreNeedsNoCloneAndItsFirstCommitWaitsForAStandby(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd, Node: "b"})
	clones := w.Clones()
	advanceRestore(t, w, restorePhase("start-primary"))
	if diff := cmp.Diff([]state.SyncSet{{K: 1, Members: []string{"a", "c"}}}, w.Record.Sync.All()); diff != "" {
		t.Errorf("sync sets (-want +got):\n%s", diff)
	}
	checkRestored(t, w)
	if w.Clones() != clones || w.Record.Primary != "b" {
		t.Errorf("%d clones, primary %s\n%s", w.Clones()-clones, w.Record.Primary, w.Transcript(100))
	}
}

// Its server still runs on the old data, and can connect to the restored primary.
func TestAStandbyThatMissesTheCommitOfARestoreConfirmsNothing(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd})
	advanceRestore(t, w, restorePhase("activate"))
	w.InjectFault(sim.RamdDies, "c")
	advanceRestore(t, w, restorePhase("start-primary"))
	if diff := cmp.Diff([]string{"b"}, w.Record.Sync.Current.Members); diff != "" {
		t.Errorf("sync set (-want +got):\n%s", diff)
	}
	checkRestored(t, w)
}

// The failover takes a higher timeline than the one reserved for the restore.
func TestTheClusterFailsOverWhileARestoreIsStaged(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd, Node: "b"})
	advanceRestore(t, w, func(state.Operation) bool {
		p, _ := restore.Uncommitted(w.Record)
		return p.Timeline != 0
	})
	w.InjectFault(sim.ServerDies, "a")
	advanceRestore(t, w, func(op state.Operation) bool { return w.Failovers() > 0 && op.Phase.Cancel })
	checkRestored(t, w)
}

// The simulation checks that no acknowledged write is lost without a warning.
func TestARestoreToTheEndOfTheArchiveWaitsForThePrimary(t *testing.T) {
	for seed := range uint64(8) {
		w, lost := restoring(t, seed, restore.Request{Source: archiveEnd, Node: "b"}), seed%4 == 0
		if advanceRestore(t, w, restorePhase("stop-writes")); lost {
			w.InjectFault(sim.HostDies, "a")
		}
		advanceRestore(t, w, restorePhase("rejoin"))
		if kept := w.Record.Assignments["a"].Data.KeepOldCopy; kept != lost {
			t.Errorf("seed %d: node a has KeepOldCopy = %t", seed, kept)
		}
		if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeDone || (op.Warning != "") != lost {
			t.Fatalf("seed %d: %+v\n%s", seed, op, w.Transcript(100))
		}
	}
}

func TestARestoreKeepsTheDataOfAllStandbysIfThePrimaryIsLost(t *testing.T) {
	for _, lost := range []bool{false, true} {
		w := restoring(t, 1, restore.Request{Source: backupEnd, Node: "b"})
		if advanceRestore(t, w, restorePhase("stop-writes")); lost {
			w.InjectFault(sim.HostDies, "a")
		}
		advanceRestore(t, w, restorePhase("activate"))
		kept, warning := w.Record.Assignments["c"].Data.KeepOldCopy, w.Record.ActiveOperation(restore.Name).Warning
		if kept != lost || (warning != "") != lost {
			t.Errorf("primary lost: %t; node c has KeepOldCopy = %t, and the warning is %q", lost, kept, warning)
		}
	}
}

func TestARestoredPrimaryStartsOnlyAfterTheGracePeriodOfThePreviousOne(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd, Node: "b"})
	advanceRestore(t, w, restorePhase("stop-writes"))
	w.InjectFault(sim.RamdDies, "a")
	advanceRestore(t, w, restorePhase("activate"))
	if !w.RunsServer("a") {
		t.Fatalf("the previous primary had no grace period\n%s", w.Transcript(50))
	}
	advanceRestore(t, w, restorePhase("start-primary"))
	if w.RunsServer("a") {
		t.Fatalf("the previous primary still runs\n%s", w.Transcript(50))
	}
}

func TestAClusterWithoutAPrimaryIsRestored(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd})
	w.InjectFault(sim.HostDies, "a")
	advanceRestore(t, w, func(state.Operation) bool { return w.Record.Failover != nil })
	w.InjectFault("server hangs", "c")
	if err := w.Operate(sim.Cancel(restore.Name)); err != nil {
		t.Fatal(err)
	}
	if err := w.Operate(restoreOf(restore.Request{Source: backupEnd, Node: "b"})); err != nil {
		t.Fatal(err)
	}
	if advanceRestore(t, w, restorePhase("rejoin")); w.Failovers() != 0 {
		t.Error("the failover was completed")
	}
	checkRestored(t, w)
}

func TestARestoreSupersedesACommittedOneWhoseNodeIsLost(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: backupEnd, Node: "b"})
	advanceRestore(t, w, restorePhase("activate"))
	w.InjectFault(sim.HostDies, "b")
	advanceRestore(t, w, func(state.Operation) bool {
		return w.Operate(restoreOf(restore.Request{Source: backupEnd, Node: "c"})) == nil
	})
	advanceRestore(t, w, restorePhase("rejoin"))
	checkRestored(t, w)
}

func TestARestoreCanBeCanceledUntilItsCommit(t *testing.T) {
	outcomes := map[state.Outcome]bool{}
	for seed := range uint64(40) {
		w := restoring(t, seed, restore.Request{Source: backupEnd, Node: []string{"a", "b"}[seed%2], StopWrites: seed%3 == 0})
		term := w.Record.Term
		if err := w.Run(int(seed*5), 0); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		accepted := w.Operate(sim.Cancel(restore.Name)) == nil
		op := ended(t, w, &restore.Kind)
		if accepted == w.IsRestored() || accepted != (op.Outcome == state.OutcomeCanceled) || accepted != (w.Record.Term == term) {
			t.Fatalf("seed %d: %+v\n%s", seed, op, w.Transcript(100))
		}
		outcomes[op.Outcome] = true
	}
	if len(outcomes) != 2 {
		t.Errorf("the only outcomes were %v", outcomes)
	}
}

// Until the activation, the new primary has its old directory, with the WAL of a server that ram did not control.
func TestARestoreArchivesNoWALOfTheReplacedDirectory(t *testing.T) {
	for seed := range uint64(12) {
		w := restoring(t, seed, restore.Request{Source: backupEnd, Node: "b"})
		w.InjectFault(sim.RunsAlone, "b")
		w.InjectFault(sim.PortBlocked, "a") // node b cannot be cloned before the commit
		w.InjectFault(sim.RamdStarts, "b")
		if err := w.Run(500, 0); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if err := w.Recover(convergeTicks); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestAFailedRestoreChangesNoAssignment(t *testing.T) {
	w := restoring(t, 1, restore.Request{Source: state.RestoreSource{Target: state.RecoveryTarget{LSN: 1 << 40}}})
	before := w.AssignmentsIssued()
	if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeFailed || w.AssignmentsIssued() != before {
		t.Errorf("%+v\n%s", op, w.Transcript(100))
	}
}

func TestRandomRestoresAmongRandomFaults(t *testing.T) {
	layouts := []string{
		"a b c", "a b c; async", "a b c d e",
		"a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(witness,zone=z)",
		"a(zone=x) b(zone=x) c(zone=y) d(zone=y) w(wal,zone=z)",
		"a(site=east) b(site=east) c(site=east) d(site=west) e(site=west) f(site=west)",
	}
	for seed := range seeds(t, 20, 4) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			desired := parse(t, layouts[seed%uint64(len(layouts))])
			w := sim.New(seed, desired)
			accept(t, w, desired)
			converge(t, w)
			w.AllowRestores()
			if n := desired.Nodes[0]; n.Zone != "" || n.Site != "" {
				w.AllowCorrelatedFaults()
			}
			if err := w.Run(2500, 20); err != nil {
				t.Fatal(err)
			}
			if err := w.Recover(convergeTicks); err != nil {
				t.Fatal(err)
			}
			t.Log(w.Restores(), "restores were committed")
		})
	}
}
