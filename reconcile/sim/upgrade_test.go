package sim_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// withVersion returns a spec with a major version, whose upgrade is finalized after window.
func withVersion(t *testing.T, nodes string, version int, window time.Duration) *spec.Cluster {
	c := parse(t, nodes)
	c.Postgres.Version, c.Postgres.RollbackWindow = version, spec.Duration(window)
	return c
}

func runningCluster(t *testing.T, seed uint64, nodes string) *sim.World {
	w := sim.New(seed, parse(t, nodes))
	accept(t, w, parse(t, nodes))
	converge(t, w)
	return w
}

// runUntil runs the world without faults until a condition holds.
func runUntil(t *testing.T, w *sim.World, what string, done func() bool) {
	t.Helper()
	for range convergeTicks {
		if done() {
			return
		}
		if err := w.Run(1, 0); err != nil {
			t.Fatal(err)
		}
	}
	t.Fatalf("never reached %s: %s\n%s", what, w.PendingWork(), w.Transcript(100))
}

func inPhase(w *sim.World, phase string) func() bool {
	return func() bool {
		op := w.Record.ActiveOperation(majorupgrade.Name)
		return op != nil && op.Phase.Name == phase
	}
}

// inTrial returns a cluster in the trial phase of an upgrade: it has acknowledged writes on PostgreSQL 18, and keeps
// node c on 15 as the fallback.
func inTrial(t *testing.T, seed uint64) *sim.World {
	w := runningCluster(t, seed, operationSpec)
	accept(t, w, withVersion(t, operationSpec, 18, time.Hour))
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	acknowledgesWrites(t, w)
	return w
}

func acknowledgesWrites(t *testing.T, w *sim.World) {
	t.Helper()
	before := w.Acknowledged()
	runUntil(t, w, "more writes", func() bool { return w.Acknowledged() > before+3 })
}

// awaitUpgrade repairs all faults, and runs until the upgrade has ended. After a rollback, it also reverts the spec.
func awaitUpgrade(t *testing.T, w *sim.World) {
	t.Helper()
	w.RepairFaults()
	runUntil(t, w, "the end of the upgrade", func() bool { return w.Record.Upgrade == nil || w.Record.Upgrade.Halted != "" })
	if w.Record.Upgrade != nil {
		runUntil(t, w, "the old spec", func() bool { return w.Accept(w.Record.RunningSpec(w.Record.Spec)) == nil })
	}
}

func upgradeEnded(t *testing.T, w *sim.World) state.Operation {
	t.Helper()
	return ended(t, w, &majorupgrade.Kind)
}

func wantVersion(t *testing.T, w *sim.World, version int) {
	t.Helper()
	if got := slices.Compact(slices.Collect(maps.Values(w.Versions()))); !slices.Equal(got, []int{version}) {
		t.Errorf("versions are %v, want %d\n%s", w.Versions(), version, w.Transcript(100))
	}
}

func rollBack(rec *state.Record, obs state.Observed) (state.StateChange, error) {
	change, _, err := majorupgrade.Rollback(rec, obs, "ann", false)
	return change, err
}

// rollBackStopped is rollBack with the confirmation that the primary is stopped.
func rollBackStopped(rec *state.Record, obs state.Observed) (state.StateChange, error) {
	change, _, err := majorupgrade.Rollback(rec, obs, "ann", true)
	return change, err
}

func retry(rec *state.Record, _ state.Observed) (state.StateChange, error) {
	return majorupgrade.Retry(rec)
}

const twoSites = "a(site=east) b(site=east) c(site=east) d(site=west) e(site=west) f(site=west)"

var upgradeLayouts = []string{
	"a", "a b", "a b w(witness)", "a b c", "a b c; async", "a b c d e; k=2", "a b c(priority=0)",
	"a b c d(upstream=c,priority=0) e(delay=200ms)", twoSites, "a b w(wal)", "a b c w(wal)",
}

func TestTwoUpgradesInARowCloneNoNode(t *testing.T) {
	for _, nodes := range upgradeLayouts {
		t.Run(nodes, func(t *testing.T) {
			w := runningCluster(t, 1, nodes)
			clones := w.Clones()
			for _, version := range []int{17, 18} {
				accept(t, w, withVersion(t, nodes, version, time.Second))
				if op := upgradeEnded(t, w); op.Outcome != state.OutcomeDone {
					t.Fatalf("%+v\n%s", op, w.Transcript(100))
				}
				wantVersion(t, w, version)
			}
			if w.Clones() != clones || !w.KeptAllWrites() || w.Failovers() > 0 {
				t.Errorf("%d clones: %s\n%s", w.Clones()-clones, w.Summary(), w.Transcript(100))
			}
		})
	}
}

// The host stays down until the other nodes acknowledge writes again, on either the old or the new version.
func TestUpgradeSurvivesTheLossOfAnyHostInAnyPhase(t *testing.T) {
	for _, phase := range []string{"rehearse", "wait", "convert", "start-primary", "trial", "finalize", "clean-up"} {
		for _, node := range []string{"a", "b", "c"} {
			t.Run(phase+"/"+node, func(t *testing.T) {
				t.Parallel()
				for seed := range seeds(t, 3, 16) {
					w := runningCluster(t, seed, operationSpec)
					window := map[bool]time.Duration{false: time.Second, true: time.Minute}[phase == "trial"]
					accept(t, w, withVersion(t, operationSpec, 18, window))
					runUntil(t, w, phase, inPhase(w, phase))
					if err := w.Run(int(seed*7%40), 0); err != nil {
						t.Fatal(err)
					}
					w.InjectFault(sim.HostDies, node)
					if err := w.Run(100, 0); err != nil {
						t.Fatal(err)
					}
					acknowledgesWrites(t, w)
					w.SetClock(time.Hour)
					op := upgradeEnded(t, w)
					wantVersion(t, w, map[state.Outcome]int{state.OutcomeDone: 18, state.OutcomeFailed: 15}[op.Outcome])
				}
			})
		}
	}
}

// A standby whose WAL is unproven does not start, so it never stops at the old primary's last checkpoint.
func TestALateStandbyWithUnprovenWALIsCloned(t *testing.T) {
	const nodes = "a b c d(priority=0)"
	w := runningCluster(t, 1, nodes)
	accept(t, w, withVersion(t, nodes, 18, time.Second))
	runUntil(t, w, "the write pause", inPhase(w, "convert"))
	w.InjectFault(sim.HostDies, "d")
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	clones := w.Clones()
	w.RefuteWAL("d")

	upgradeEnded(t, w)
	wantVersion(t, w, 18)
	if got := w.Clones() - clones; got != 1 {
		t.Errorf("got %d clones, want 1\n%s", got, w.Transcript(60))
	}
}

// roundsUntilLost is more than two leases, after which a node that does not report counts as lost.
const roundsUntilLost = 300

// startedManually returns a cluster in which an operator has run the primary a and the standby b on the new version,
// before the switch. The ramd of both nodes is down.
func startedManually(t *testing.T, nodes string) *sim.World {
	w := runningCluster(t, 1, nodes)
	accept(t, w, withVersion(t, nodes, 18, time.Second))
	runUntil(t, w, "the conversion", func() bool { return w.Versions()["a"] == 18 && w.Versions()["b"] == 18 })
	for _, node := range []string{"a", "b"} {
		w.InjectFault(sim.RamdDies, node)
		w.RunConverted(node)
	}
	w.Rounds(roundsUntilLost)
	if !inPhase(w, "convert")() {
		t.Fatalf("the conversion has ended without the primary\n%s", w.Transcript(60))
	}
	return w
}

// Such servers may have acknowledged writes, which a rollback would discard.
func TestAnUpgradeWhoseServersWereStartedManuallyIsCompleted(t *testing.T) {
	const keepsQuorum = "a b c v(witness) w(witness)"
	for _, nodes := range []string{"a b w(witness)", "a b c", "a b c; async", "a b w(wal)", keepsQuorum} {
		for _, first := range []string{"a", "b"} {
			t.Run(nodes+"/"+first+" returns first", func(t *testing.T) {
				w := startedManually(t, nodes)
				w.InjectFault(sim.RamdStarts, first)
				if first == "b" {
					w.Rounds(roundsUntilLost)
					w.InjectFault(sim.RamdStarts, "a")
				}
				runUntil(t, w, "the decision", func() bool { return !inPhase(w, "convert")() })
				if !inPhase(w, "start-primary")() {
					t.Fatalf("the cluster has not switched\n%s", w.Transcript(60))
				}
				if slices.Contains(w.Record.Sync.Current.Members, "b") {
					t.Error("node b is in the first sync set")
				}
				if op := upgradeEnded(t, w); op.Outcome != state.OutcomeDone {
					t.Fatalf("%s: %s\n%s", op.Outcome, op.Message, w.Transcript(60))
				}
				wantVersion(t, w, 18)
				acknowledgesWrites(t, w)
			})
		}
	}
}

func TestAnOperatorCanRollBackAnUpgradeThatWasStartedManually(t *testing.T) {
	const nodes = "a b c"
	w := startedManually(t, nodes)
	w.InjectFault(sim.RamdStarts, "b")
	runUntil(t, w, "the advice", func() bool { return strings.Contains(w.PendingWork(), "set postgres.version back to 15") })
	accept(t, w, parse(t, nodes))
	runUntil(t, w, "the rollback", inPhase(w, "roll-back"))
	if message := w.Record.ActiveOperation(majorupgrade.Name).Message; !strings.Contains(message, "started without ram is kept") {
		t.Errorf("the message is %q", message)
	}
}

func TestNoRollbackLeavesTheClusterWithoutData(t *testing.T) {
	const nodes = "a b w(witness)"
	w := startedManually(t, nodes)
	w.InjectFault(sim.RamdStarts, "b")
	runUntil(t, w, "the wait", func() bool { return strings.Contains(w.PendingWork(), "may have accepted writes") })
	accept(t, w, parse(t, nodes))
	w.InjectFault(sim.RamdStarts, "a")
	w.Rounds(30)
	if work := w.PendingWork(); !strings.Contains(work, "set postgres.version to 18 again") {
		t.Fatalf("the plan shows %q\n%s", work, w.Transcript(60))
	}
	accept(t, w, withVersion(t, nodes, 18, time.Second))
	upgradeEnded(t, w)
	wantVersion(t, w, 18)
}

func TestUpgradeSurvivesFaultsInEveryLayout(t *testing.T) {
	for _, nodes := range upgradeLayouts {
		t.Run(nodes, func(t *testing.T) {
			t.Parallel()
			for seed := range seeds(t, 8, 4) {
				w := runningCluster(t, seed, nodes)
				accept(t, w, withVersion(t, nodes, 18, time.Second))
				runUntil(t, w, "the write pause", inPhase(w, "convert"))
				w.OnlyFaults(sim.HostDies, sim.HostStarts, sim.RamdDies, sim.RamdStarts, sim.ServerDies, sim.LeaderMoves,
					sim.Isolated, sim.NetworkWorks, sim.MessagesLost)
				if err := errors.Join(w.Run(int(seed%8*10), 0), w.Run(600, 25)); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				op := upgradeEnded(t, w)
				wantVersion(t, w, map[state.Outcome]int{state.OutcomeDone: 18, state.OutcomeFailed: 15}[op.Outcome])
			}
		})
	}
}

func TestAFailureBeforeTheFirstWriteRollsBackAndIsNotRepeated(t *testing.T) {
	for _, c := range []struct {
		node    string
		fault   sim.UpgradeFault
		message string
	}{
		{"a", sim.ConversionFails, "node a: the conversion has failed"},
		{"b", sim.ConversionFails, "too few standbys can be upgraded: node b"},
		{"b", sim.StopsEarly, "node b: it stopped at checkpoint"},
		{"a", sim.NewVersionFails, "PostgreSQL 18 does not start on node a"},
	} {
		t.Run(fmt.Sprint(c.node, " ", c.fault), func(t *testing.T) {
			w := runningCluster(t, 1, operationSpec)
			clones := w.Clones()
			w.FailUpgrade(c.node, c.fault)
			accept(t, w, withVersion(t, operationSpec, 18, time.Second))
			runUntil(t, w, "the halt", func() bool { return w.Record.Upgrade.Halted != "" })
			w.FailUpgrade(c.node, "")
			accept(t, w, withVersion(t, operationSpec, 18, 2*time.Second)) // an unrelated commit
			w.Rounds(30)
			wantVersion(t, w, 15)
			if work := w.PendingWork(); !strings.Contains(work, c.message) || !strings.Contains(work, "ramctrl upgrade retry") {
				t.Errorf("the plan shows %q, want %q", work, c.message)
			}
			if err := w.Operate(retry); err != nil {
				t.Fatal(err)
			}
			upgradeEnded(t, w)
			wantVersion(t, w, 18)
			if w.Clones() != clones || !w.KeptAllWrites() {
				t.Errorf("%d clones: %s", w.Clones()-clones, w.Summary())
			}
		})
	}
}

func TestAStandbyThatStoppedEarlyIsClonedAndNeverLinked(t *testing.T) {
	for _, node := range []string{"b", "d"} { // d is the fallback
		w := runningCluster(t, 1, "a b c d")
		clones := w.Clones()
		w.FailUpgrade(node, sim.StopsEarly)
		accept(t, w, withVersion(t, "a b c d", 18, time.Second))
		upgradeEnded(t, w)
		wantVersion(t, w, 18)
		if w.Clones() != clones+1 {
			t.Errorf("node %s: %d clones, want 1", node, w.Clones()-clones)
		}
	}
}

func TestAFailedCheckChangesNothing(t *testing.T) {
	w := runningCluster(t, 1, operationSpec)
	issued := w.AssignmentsIssued()
	w.FailUpgrade("b", sim.CheckFails)
	accept(t, w, withVersion(t, operationSpec, 18, time.Second))
	w.Rounds(20)
	if work := w.PendingWork(); !strings.Contains(work, "node b: a library is missing") {
		t.Errorf("the plan shows %q, want the problem on node b", work)
	}
	accept(t, w, parse(t, operationSpec))
	if op := ended(t, w, &majorupgrade.Kind); op.Outcome != state.OutcomeCanceled || w.AssignmentsIssued() != issued {
		t.Errorf("%+v, after %d assignments", op, w.AssignmentsIssued()-issued)
	}
}

func TestUpgradeWaitsForAWindowThatFitsTheRehearsedPause(t *testing.T) {
	desired := withVersion(t, operationSpec, 18, time.Second)
	desired.MaintenanceWindows = []spec.MaintenanceWindow{{Name: "night", Schedule: "0 2 * * *", Duration: spec.Duration(time.Hour), Timezone: "UTC"}}
	w := runningCluster(t, 1, operationSpec)
	accept(t, w, desired)
	for _, now := range []time.Duration{time.Hour, 3*time.Hour - sim.RehearsedPause} {
		w.SetClock(now)
		w.Rounds(20)
		if !inPhase(w, "wait")() || w.Record.Run.Window == nil {
			t.Fatalf("at %s the upgrade does not wait\n%s", now, w.Transcript(50))
		}
	}
	w.SetClock(2 * time.Hour)
	runUntil(t, w, "a new rehearsal", inPhase(w, "rehearse"))
	upgradeEnded(t, w)
	wantVersion(t, w, 18)
}

func TestUpgradeWaitsForAReservedHost(t *testing.T) {
	w := runningCluster(t, 1, operationSpec)
	reserved := state.Reservation{Node: "b", Until: w.Observed().Now.Add(time.Hour)}
	if err := w.Propose(state.Command{Reserve: &state.Reserve{Reservation: reserved, Term: w.Record.Term}}); err != nil {
		t.Fatal(err)
	}
	accept(t, w, withVersion(t, operationSpec, 18, time.Second))
	w.Rounds(40)
	if !inPhase(w, "wait")() {
		t.Fatalf("the upgrade does not wait\n%s", w.Transcript(50))
	}
	if err := w.Propose(state.Command{EndReservation: &state.EndReservation{Reservation: reserved}}); err != nil {
		t.Fatal(err)
	}
	upgradeEnded(t, w)
	wantVersion(t, w, 18)
}

func TestAFailoverNeverPromotesTheFallback(t *testing.T) {
	w := inTrial(t, 1)
	w.InjectFault(sim.HostDies, "a")
	w.InjectFault(sim.ServerDies, "b")
	w.FailUpgrade("b", sim.NewVersionFails)
	if err := w.Run(4000, 0); err != nil || w.Record.Primary == "c" || w.Versions()["c"] != 15 {
		t.Fatalf("%v\n%s", err, w.Transcript(50))
	}
	if err := w.Operate(rollBackStopped); err != nil { // a rollback needs neither of the upgraded nodes
		t.Fatal(err)
	}
	acknowledgesWrites(t, w)
	upgradeEnded(t, w)
	wantVersion(t, w, 15)
}

func TestRevertingTheSpecNeverDiscardsWrites(t *testing.T) {
	for _, phase := range []string{"rehearse", "wait", "convert"} {
		w := runningCluster(t, 1, operationSpec)
		accept(t, w, withVersion(t, operationSpec, 18, time.Hour))
		runUntil(t, w, phase, inPhase(w, phase))
		accept(t, w, parse(t, operationSpec))
		if op := upgradeEnded(t, w); op.Outcome != state.OutcomeCanceled || !w.KeptAllWrites() {
			t.Errorf("%s: %+v", phase, op)
		}
		wantVersion(t, w, 15)
	}
	w := inTrial(t, 1)
	for version, want := range map[int]string{15: "ramctrl upgrade rollback", 17: "no downgrade", 19: "ramctrl upgrade finalize"} {
		desired := withVersion(t, operationSpec, version, 0)
		if got := planner.Rejections(w.Record, desired); len(got) != 1 || !strings.Contains(got[0].Reason, want) {
			t.Errorf("version %d: %+v, want %q", version, got, want)
		}
		planned := state.Command{AcceptSpec: &state.AcceptSpec{Spec: desired, Base: w.Record.Revision}}
		if _, err := state.Transition(w.Record, planned); !errors.Is(err, state.ErrStale) {
			t.Errorf("version %d, planned before the upgrade: %v", version, err)
		}
	}
}

func TestRollbackSurvivesTheLossOfAnyHost(t *testing.T) {
	t.Parallel()
	for _, node := range []string{"", "a", "b", "c"} {
		for seed := range seeds(t, 4, 8) {
			w := inTrial(t, seed)
			if err := errors.Join(w.Operate(rollBack), w.Run(int(seed*7%40), 0)); err != nil {
				t.Fatal(err)
			}
			if node != "" {
				w.InjectFault(sim.HostDies, node)
			}
			runUntil(t, w, "a decision", func() bool { return !inPhase(w, "stop-writes")() })
			if node != "c" || w.Record.Upgraded() { // until a clone is complete, only the fallback has the old data
				acknowledgesWrites(t, w)
			}
			w.SetClock(2 * time.Hour)
			op := upgradeEnded(t, w)
			wantVersion(t, w, map[state.Outcome]int{state.OutcomeDone: 18, state.OutcomeCanceled: 15}[op.Outcome])
			if op.Outcome == state.OutcomeDone && node != "c" {
				t.Errorf("the rollback was abandoned without node %s", node)
			}
		}
	}
}

// A ramd that stops cleanly leaves its server running without a lease, and the standby still confirms its commits.
func TestRollbackNeedsProofThatThePrimaryCannotCommit(t *testing.T) {
	const nodes = "a b c v(witness) w(witness)"
	w := runningCluster(t, 1, nodes)
	accept(t, w, withVersion(t, nodes, 18, time.Hour))
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	acknowledgesWrites(t, w)
	w.InjectFault(sim.RamdShutsDown, "b")
	w.InjectFault(sim.RamdShutsDown, "a")
	runUntil(t, w, "the request", func() bool { return w.Operate(rollBack) == nil })
	runUntil(t, w, "a decision", func() bool { return !inPhase(w, "stop-writes")() })
	acknowledgesWrites(t, w)
	if !w.Record.Upgraded() {
		t.Fatalf("the fallback was promoted while node a commits\n%s", w.Transcript(60))
	}

	w.InjectFault(sim.HostDies, "a")
	if err := w.Operate(rollBackStopped); err != nil {
		t.Fatal(err)
	}
	runUntil(t, w, "the promotion", func() bool { return w.Record.Primary == "c" })
	upgradeEnded(t, w)
	wantVersion(t, w, 15)
}

// This guards against bugs seen in other tools: running pg_upgrade on a standby or on a cluster that was down, and
// skipping pg_upgrade because a standby was lagging.
func TestUpgradeWaitsForAHealthyClusterAndRunsOnItsPrimary(t *testing.T) {
	for _, node := range []string{"a", "b"} {
		w := runningCluster(t, 1, operationSpec)
		clones := w.Clones()
		accept(t, w, withVersion(t, operationSpec, 18, time.Second))
		w.InjectFault(sim.HostDies, node)
		if err := w.Run(2000, 0); err != nil || w.Record.Upgrade.Attempt != 0 || w.Record.Primary == node {
			t.Fatalf("without node %s: %v\n%s", node, err, w.Transcript(50))
		}
		primary := w.Record.Primary
		upgradeEnded(t, w)
		wantVersion(t, w, 18)
		if w.Record.Primary != primary || w.Clones() != clones {
			t.Errorf("primary %s, want %s; %d clones", w.Record.Primary, primary, w.Clones()-clones)
		}
	}
}

func TestEachVersionGetsItsOwnSettings(t *testing.T) {
	const nodes = operationSpec + "; wal_level=logical"
	w, desired := runningCluster(t, 1, nodes), withVersion(t, nodes, 18, time.Hour)
	desired.Postgres.Parameters["io_method"] = "sync" // new in PostgreSQL 18
	accept(t, w, desired)
	runUntil(t, w, "the write pause", inPhase(w, "convert"))
	if s := w.Record.Assignments["a"].Upgrade().Settings; s["wal_level"] != "logical" || s["io_method"] != "sync" {
		t.Errorf("pg_upgrade gets the settings %v", s)
	}
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	w.Rounds(10)
	for node, want := range map[string]string{"a": "sync", "b": "sync", "c": ""} {
		if got := w.Record.Assignments[node].Settings["io_method"]; got != want {
			t.Errorf("node %s has io_method = %q, want %q", node, got, want)
		}
	}
}

func TestChangesOfTheSpecWhileAStandbyIsKept(t *testing.T) {
	for _, nodes := range []string{"a b", "a b c d", "a b d(id=4)", "a c(id=3)", "a b c; max_connections=300"} {
		t.Run(nodes, func(t *testing.T) {
			w := inTrial(t, 1)
			accept(t, w, withVersion(t, nodes, 18, time.Hour))
			if err := w.Run(500, 0); err != nil {
				t.Fatal(err)
			}
			acknowledgesWrites(t, w)
			w.SetClock(2 * time.Hour)
			upgradeEnded(t, w)
			wantVersion(t, w, 18)
		})
	}
}

func TestARestartThatWaitsForFinalizeIsNotAHealthProblem(t *testing.T) {
	for _, setting := range []string{"shared_buffers=1GB", "max_connections=300", "max_connections=50"} {
		w := inTrial(t, 1)
		w.Rounds(20)
		accept(t, w, withVersion(t, operationSpec+"; "+setting, 18, time.Hour))
		w.Rounds(30)
		for seen, healthy := range map[string]bool{"": true, "b stopped": false, "c silent": false} {
			obs := reconciletest.Observe(t, w, seen)
			plan := planner.Diff(w.Record.Spec, w.Record, obs)
			s := status.Of(w.Record, obs, plan, status.RaftStatus{HasQuorum: true})
			if s.Converged || s.Upgrade.RestartsWait != healthy || (len(s.Problems()) == 0) != healthy {
				t.Errorf("%s, %q: problems %q with the plan %q", setting, seen, s.Problems(), sim.PlanLines(plan))
			}
		}
	}
}

// The spec can change twice before the leader computes a plan, for example during a failover.
func TestAnUpgradeIsWithdrawnBeforeItHasBegun(t *testing.T) {
	for version, want := range map[int]state.Outcome{15: state.OutcomeCanceled, 17: state.OutcomeDone} {
		w := runningCluster(t, 1, operationSpec)
		w.Pause(true)
		accept(t, w, withVersion(t, operationSpec, 18, time.Second))
		accept(t, w, withVersion(t, operationSpec, version, time.Second))
		if op := upgradeEnded(t, w); op.Outcome != want {
			t.Errorf("version %d: %+v", version, op)
		}
		wantVersion(t, w, version)
	}
}

func TestThePlanShowsAnUpgradeThatReplacesAnother(t *testing.T) {
	w := runningCluster(t, 1, operationSpec)
	w.FailUpgrade("b", sim.CheckFails)
	accept(t, w, withVersion(t, operationSpec, 18, time.Second))
	w.Rounds(20)
	for version, want := range map[int]bool{15: false, 17: true} {
		plan := planner.Diff(withVersion(t, operationSpec, version, time.Second), w.Record, w.Observed())
		upgrades := slices.ContainsFunc(plan.Steps, func(s planner.Step) bool {
			return strings.Contains(s.Summary, fmt.Sprint("upgrade primary a to PostgreSQL ", version))
		})
		if upgrades != want {
			t.Errorf("version %d: %+v", version, plan.Steps)
		}
	}
}

func TestTheOldVersionGetsNoValueThatItRejects(t *testing.T) {
	w, desired := runningCluster(t, 1, operationSpec), withVersion(t, operationSpec, 18, time.Hour)
	desired.Postgres.Parameters = map[string]string{"log_connections": "authorization"} // a boolean before PostgreSQL 18
	accept(t, w, desired)
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	for node, want := range map[string]string{"a": "authorization", "b": "authorization", "c": ""} {
		if got := w.Record.Assignments[node].Settings["log_connections"]; got != want {
			t.Errorf("node %s has log_connections = %q, want %q", node, got, want)
		}
	}
}

func TestSensitiveSettingsForTheNewVersionAreRedacted(t *testing.T) {
	const secret = "postgres://ann:hunter2@elsewhere"
	w := runningCluster(t, 1, operationSpec)
	desired := withVersion(t, operationSpec+"; my.url="+secret, 18, time.Hour).MapValues(func(v spec.Value) spec.Value {
		v.Marked = v.Text == secret
		return v
	})
	accept(t, w, desired)
	runUntil(t, w, "the write pause", inPhase(w, "convert"))
	if text, err := json.Marshal(w.Record.Redacted()); err != nil || strings.Contains(string(text), "hunter2") {
		t.Errorf("the redacted state has the value: %v", err)
	}
	if got := w.Record.Assignments["a"].Upgrade().Settings["my.url"]; got != secret {
		t.Errorf("pg_upgrade gets my.url = %q, want the unredacted value", got)
	}
}

func TestANodeThatIsAddedDuringTheWritePauseDoesNotProlongIt(t *testing.T) {
	w := runningCluster(t, 1, "a")
	accept(t, w, withVersion(t, "a", 18, time.Second))
	runUntil(t, w, "the write pause", inPhase(w, "convert"))
	accept(t, w, withVersion(t, "a b", 18, time.Second))
	runUntil(t, w, "the switch", func() bool { return w.Record.Upgraded() })
	if set := w.Record.Sync.Current; set.K > len(set.Members) {
		t.Errorf("the sync set is %+v, want at least K members", set)
	}
	upgradeEnded(t, w)
	wantVersion(t, w, 18)
}

func TestASwitchoverKeepsTheFallback(t *testing.T) {
	for _, target := range []string{"b", "c", ""} {
		w := inTrial(t, 1)
		begin := failover.BeginRequested(w.Record, state.KindSwitchover, target, failover.Consent{})
		if err := errors.Join(w.Run(4000, 0), w.Propose(state.Command{BeginFailover: begin}), w.Run(1000, 0)); err != nil {
			t.Fatal(err)
		}
		acknowledgesWrites(t, w)
		if !inPhase(w, "trial")() || w.Record.Primary == "c" {
			t.Fatalf("to %q: node %s is the primary\n%s", target, w.Record.Primary, w.Transcript(50))
		}
		if err := w.Operate(rollBack); err != nil {
			t.Fatal(err)
		}
		upgradeEnded(t, w)
		wantVersion(t, w, 15)
	}
}

func TestUpgradeEndsWhenAHostThatIsPermanentlyLostIsRemoved(t *testing.T) {
	for _, phase := range []string{"rehearse", "convert", "start-primary", "trial", "finalize", "clean-up"} {
		for lost, others := range map[string]string{"a": "b(id=2) c(id=3)", "b": "a c(id=3)", "c": "a b"} {
			t.Run(phase+"/"+lost, func(t *testing.T) {
				t.Parallel()
				w := runningCluster(t, 1, operationSpec)
				accept(t, w, withVersion(t, operationSpec, 18, time.Second))
				runUntil(t, w, phase, inPhase(w, phase))
				w.InjectFault(sim.HostDies, lost)
				runUntil(t, w, "a primary", func() bool { return w.Record.Primary != lost && !majorupgrade.PausesWrites(w.Record) })
				acknowledgesWrites(t, w)
				runUntil(t, w, "the removal", func() bool { return w.Accept(withVersion(t, others, 18, time.Second)) == nil })
				runUntil(t, w, "the end", func() bool { return w.Record.Upgrade == nil || w.Record.Upgrade.Halted != "" })
				acknowledgesWrites(t, w)
			})
		}
	}
}

func TestTheLossOfAConvertedDataDirectoryEndsTheWritePause(t *testing.T) {
	w := runningCluster(t, 1, operationSpec)
	accept(t, w, withVersion(t, operationSpec, 18, time.Second))
	runUntil(t, w, "the conversion", func() bool { return w.Versions()["a"] == 18 })
	w.InjectFault(sim.DataWiped, "a")
	acknowledgesWrites(t, w)
	if op := upgradeEnded(t, w); !strings.Contains(op.Message, "node a: its data directory is missing") {
		t.Errorf("%+v\n%s", op, w.Transcript(50))
	}
	wantVersion(t, w, 15)
}

// Node c would be the fallback, were it not the only standby of another zone.
func TestZonesKeepTwoCopiesInAnUpgrade(t *testing.T) {
	const nodes = "a(zone=x) b(zone=x) d(zone=x) c(zone=y) w(witness,zone=z)"
	for seed := range sim.Seeds(t, 4) {
		w := runningCluster(t, seed, nodes)
		accept(t, w, withVersion(t, nodes, 18, time.Second))
		runUntil(t, w, "the end of the upgrade", func() bool {
			if w.Record.SingleZone() != "" {
				t.Fatalf("commits are confined to one zone\n%s", w.Transcript(60))
			}
			return inPhase(w, "clean-up")()
		})
	}
}

func TestMinorUpgradeKeepsTheActiveSite(t *testing.T) {
	for _, nodes := range []string{twoSites, "a(site=east) b(site=west) c(site=west); async"} {
		for seed := range sim.Seeds(t, 2) {
			w := runningCluster(t, seed, nodes)
			clones := w.Clones()
			w.InstallRelease()
			w.Rounds(3)
			if err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
				return minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
			}); err != nil {
				t.Fatalf("%s: %v", nodes, err)
			}
			upgraded := ended(t, w, &minorupgrade.Kind).Outcome == state.OutcomeDone && len(w.OutdatedServers()) == 0
			if !upgraded || w.Record.ActiveSite != "east" || w.Clones() != clones {
				t.Errorf("%s: %s\n%s", nodes, w.Summary(), w.Transcript(60))
			}
		}
	}
}

// The fallback is in the site that was active when the upgrade began.
func TestRollbackAfterASiteSwap(t *testing.T) {
	w := runningCluster(t, 1, twoSites)
	accept(t, w, withVersion(t, twoSites, 18, time.Hour))
	runUntil(t, w, "the trial", inPhase(w, "trial"))
	w.Rounds(30)
	if err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		return switchover.Start(rec, obs, state.KindSwitchover, "d", failover.Consent{Site: "west"}), nil
	}); err != nil {
		t.Fatal(err)
	}
	w.Rounds(40)
	if err := w.Operate(rollBack); err != nil || w.Record.ActiveSite != "west" {
		t.Fatalf("%v\n%s", err, w.Transcript(60))
	}
	upgradeEnded(t, w)
	wantVersion(t, w, 15)
	if w.Record.ActiveSite != "east" {
		t.Errorf("site %s is active with the primary %s", w.Record.ActiveSite, w.Record.Primary)
	}
}

// The witness begins a new store for each system, and confirms commits while the only upgraded standby is down.
func TestWALWitnessFollowsAnUpgradeAndItsRollback(t *testing.T) {
	const nodes = "a b c v(witness) w(wal)"
	confirmsWithout := func(t *testing.T, w *sim.World, lost ...string) {
		t.Helper()
		runUntil(t, w, "the witness in the sync set", func() bool {
			return w.Record.Sync.Settled() && slices.Contains(w.Record.Sync.Current.Members, "w")
		})
		for _, node := range lost {
			w.InjectFault(sim.HostDies, node)
		}
		if err := w.Run(4000, 0); err != nil {
			t.Fatal(err)
		}
		acknowledgesWrites(t, w)
		w.RepairFaults()
	}
	t.Run("a primary that does not start", func(t *testing.T) {
		w := runningCluster(t, 1, nodes)
		w.FailUpgrade("a", sim.NewVersionFails)
		accept(t, w, withVersion(t, nodes, 18, time.Hour))
		runUntil(t, w, "the halt", func() bool { return w.Record.Upgrade.Halted != "" })
		confirmsWithout(t, w, "b", "c")
	})
	t.Run("a rollback from the trial", func(t *testing.T) {
		w := runningCluster(t, 1, nodes)
		accept(t, w, withVersion(t, nodes, 18, time.Hour))
		runUntil(t, w, "the trial", inPhase(w, "trial"))
		confirmsWithout(t, w, "b")
		runUntil(t, w, "the rollback", func() bool { return w.Operate(rollBack) == nil })
		if op := upgradeEnded(t, w); op.Outcome != state.OutcomeCanceled {
			t.Fatalf("%+v", op)
		}
		confirmsWithout(t, w, "a", "b")
	})
}
