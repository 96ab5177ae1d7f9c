package restore_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// restoring returns the cluster state before and after a restore has begun on a node.
func restoring(t *testing.T, node string) (before, after *state.Record, obs state.Observed) {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	before, obs = w.Record, w.Observed()
	source := state.RestoreSource{Repository: "main", Backup: "x"}
	source.Target.Time = reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	cmd, err := restore.Start(before, obs, source, node, "anna")
	if err != nil {
		t.Fatal(err)
	}
	after, err = state.Transition(before, state.Command{By: "anna", Operate: &cmd})
	if err != nil {
		t.Fatal(err)
	}
	return before, after, obs
}

func TestOnlyTheRestoredNodeIsThePrimaryDuringARestore(t *testing.T) {
	for _, node := range []string{"a", "b"} {
		before, after, _ := restoring(t, node)
		if after.Term != before.Term+1 || after.Primary != node {
			t.Errorf("term %d, primary %s", after.Term, after.Primary)
		}
		for _, name := range slices.Sorted(maps.Keys(after.Assignments)) {
			a := after.Assignments[name]
			switch {
			case name == node && (a.Role() != state.RolePrimary || a.Restore() == nil ||
				a.Data.Generation != after.MinGeneration || !a.Data.KeepOldCopy):
				t.Errorf("the restored node is assigned %+v", a)
			case name != node && !a.Detached():
				t.Errorf("node %s is not detached: %+v", name, a)
			case a.Term != after.Term:
				t.Errorf("node %s is in term %d", name, a.Term)
			}
		}
		if a := after.Assignments["a"]; node == "b" && (!a.Draining() || !a.Data.KeepOldCopy) {
			t.Errorf("the old primary does not shut down cleanly, or its data is not kept: %+v", a)
		}
		if len(after.Sync.All()) != 1 || after.Sync.Current.K != 0 {
			t.Errorf("sync sets from before the restore still apply: %+v", after.Sync)
		}
	}
}

func TestNoFailoverBeginsDuringARestore(t *testing.T) {
	_, after, obs := restoring(t, "b")
	for _, cause := range []state.FailoverKind{state.KindFailover, state.KindSwitchover} {
		if p := failover.PreviewOf(after, obs, cause, "", failover.Consent{}); !p.Rejected() {
			t.Errorf("%s is not rejected", cause)
		}
		reconciletest.WantRejected(t, after, state.Command{BeginFailover: failover.BeginRequested(after, cause, "", failover.Consent{})}, "(restore) is in progress")
	}
}

func TestNoFailureIsDetectedDuringARestore(t *testing.T) {
	_, after, obs := restoring(t, "b")
	obs.Primary.SinceContact = 1 << 40
	if got := failover.Decide(after, obs); got.Begin != nil || got.Complete != nil || got.Restart != nil {
		t.Errorf("Decide = %+v, want no action", got)
	}
}

func TestTheOtherNodesAreClonedAfterARestore(t *testing.T) {
	_, after, obs := restoring(t, "a")
	v := obs.Nodes["a"]
	v.Report.Data.Generation, v.Report.Server.SwitchPoint = after.MinGeneration, 0x300
	after.RestorePoints = []state.RestorePoint{
		{Name: "late", LSN: 0x400, SystemID: after.SystemID, At: reconciletest.ParseTime(t, "2026-11-22 13:00:00")},
	}
	after.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{
		{ID: "early", StopLSN: 0x200}, {ID: "late", StopLSN: 0x400},
	}}}
	serial := after.Assignments["a"].Serial
	v.Report.WrittenSerial, v.Report.LoadedSerial, v.Report.AppliedSerial, v.Report.Serial = serial, serial, serial, serial
	obs.Nodes["a"] = v
	plan := reconcile.Diff(after.Spec, after, obs)
	steps := reconcile.ReadySteps(plan)
	if len(steps) != 1 || steps[0].Kind != state.StepRestore || steps[0].Change().Restored == nil {
		t.Fatalf("runnable: %+v", steps)
	}
	done, err := state.Transition(after, state.Command{At: reconciletest.ParseTime(t, "2026-11-22 15:00:00"), BeginStep: &state.BeginStep{Step: steps[0].ID, Change: *steps[0].Change()}})
	if err != nil {
		t.Fatal(err)
	}
	if got := done.TimelineOf(state.RecoveryTarget{RestorePoint: "late"}); got != 1 {
		t.Errorf("the restore point is on timeline %d, want the abandoned timeline 1", got)
	}
	if b := done.Catalogs["main"].Backups; b[0].OnAbandonedTimeline || !b[1].OnAbandonedTimeline {
		t.Errorf("only the late backup must be abandoned, but the catalog has %+v", b)
	}
	for at, timeline := range map[string]pg.Timeline{"2026-11-22 11:59:00": 1, "2026-11-22 13:00:00": 1, "2026-11-22 15:01:00": 0} {
		if got := done.TimelineAt(reconciletest.ParseTime(t, at)); got != timeline {
			t.Errorf("the timeline at %s is %d, want %d", at, got, timeline)
		}
	}
	var clones []string
	for _, s := range reconcile.Diff(done.Spec, done, obs).Steps {
		if s.Kind == state.StepClone {
			clones = append(clones, s.Node)
		}
	}
	if diff := cmp.Diff([]string{"b", "c"}, clones); diff != "" {
		t.Errorf("cloned nodes (-want +got):\n%s", diff)
	}
}

func TestAnAbortedRestoreReturnsToThePreviousData(t *testing.T) {
	before, after, obs := restoring(t, "b")
	back := canceled(t, after, obs)
	if back.Primary != "a" || back.Term != after.Term+1 || !back.Admits(state.ToPlan) || back.MinGeneration != before.MinGeneration {
		t.Errorf("primary %s, term %d, lowest generation %d", back.Primary, back.Term, back.MinGeneration)
	}
	for name, a := range back.Assignments {
		if a.Data.Generation != before.Assignments[name].Data.Generation || a.Restore() != nil {
			t.Errorf("node %s is assigned %+v", name, a)
		}
	}
	if a := back.Assignments["a"]; a.Role() != state.RolePrimary || a.Grant.StartPermit != a.Serial {
		t.Errorf("the old primary is assigned %+v", a)
	}
	if op := back.ActiveOperation(restore.Name); !op.PhaseAborted(0) || op.PhaseAborted(1) || op.PhaseAborted(2) {
		t.Errorf("want only the first phase to be aborted: %+v", op.History)
	}
}

func TestARestoreCannotBeAbortedWhenItsDataIsInPlace(t *testing.T) {
	_, after, obs := restoring(t, "b")
	v := obs.Nodes["b"]
	v.Report.Data.Generation = after.MinGeneration
	obs.Nodes["b"] = v
	if _, err := sim.Cancel(restore.Name)(after, obs); err == nil {
		t.Error("the restore was canceled")
	}
}

func TestARestoreReplacesTheDataOfACanceledOne(t *testing.T) {
	_, first, obs := restoring(t, "a")
	rec, v := canceled(t, first, obs), obs.Nodes["a"]
	v.Report.Data.Generation = first.MinGeneration
	obs.Nodes["a"] = v
	change, err := restore.Start(rec, obs, state.RestoreSource{Backup: "y"}, "a", "anna")
	if err != nil || change.Reset.MinGeneration <= first.MinGeneration {
		t.Errorf("got %+v, %v; want a generation above %d", change.Reset, err, first.MinGeneration)
	}
}

func TestASecondRestoreIsRejected(t *testing.T) {
	_, after, obs := restoring(t, "b")
	if _, err := restore.Start(after, obs, state.RestoreSource{}, "b", "anna"); err == nil {
		t.Error("the second restore was started")
	}
}

func TestARestoredPrimaryThatExitsIsStartedAgain(t *testing.T) {
	_, rec, obs := restoring(t, "b")
	v, assigned := obs.Nodes["b"], rec.Assignments["b"]
	v.Report.Data.Generation, v.Report.Server = rec.MinGeneration, pg.Server{State: pg.ServerStopped}
	v.Report.Serial, v.Report.UsedStartPermit = assigned.Serial, assigned.Serial
	obs.Nodes["b"] = v
	steps := reconcile.ReadySteps(reconcile.Diff(rec.Spec, rec, obs))
	if len(steps) != 1 || !steps[0].Change().Assignments[0].MayStart(v.Report.UsedStartPermit) {
		t.Errorf("ready steps: %+v", steps)
	}
}

func TestARestoreWhoseDataIsInPlaceCanBeSuperseded(t *testing.T) {
	before, first, obs := restoring(t, "b")
	v := obs.Nodes["b"]
	v.Reachable, v.Report.Data.Generation = false, first.MinGeneration
	obs.Nodes["b"] = v
	change, err := restore.Start(first, obs, state.RestoreSource{Backup: "y"}, "c", "anna")
	if err != nil {
		t.Fatal(err)
	}
	rec := reconciletest.Apply(t, first, state.Command{Operate: &change})
	if rec.Primary != "c" || rec.MinGeneration <= first.MinGeneration || rec.Timeline <= first.Timeline ||
		rec.Operations[0].Outcome != state.OutcomeSuperseded {
		t.Errorf("primary %s, generation %d, timeline %d, %+v", rec.Primary, rec.MinGeneration, rec.Timeline, rec.Operations)
	}
	for _, name := range []string{"a", "b"} {
		a := rec.Assignments[name]
		if !a.Detached() || !a.Data.KeepOldCopy || a.Restore() != nil ||
			a.Data.Generation != before.Assignments[name].Data.Generation {
			t.Errorf("node %s is assigned %+v", name, a)
		}
	}
	if _, err := sim.Cancel(restore.Name)(rec, obs); err == nil {
		t.Error("the second restore was canceled, although the first could not be")
	}
	first.Pause = &state.Pause{By: "anna"}
	if _, err := restore.Start(first, obs, state.RestoreSource{Backup: "y"}, "c", "anna"); err == nil {
		t.Error("a restore started in a paused cluster")
	}
}

// stopping returns the cluster state after an operator has asked to cancel the restore in progress.
func stopping(t *testing.T, rec *state.Record, obs state.Observed) *state.Record {
	t.Helper()
	change, err := sim.Cancel(restore.Name)(rec, obs)
	if err != nil {
		t.Fatal(err)
	}
	return reconciletest.Apply(t, rec, state.Command{Operate: &change})
}

// afterReport modifies the report of the node that is being restored, and commits the step that becomes ready, if any.
func afterReport(t *testing.T, rec *state.Record, obs state.Observed, modify func(*state.Report)) *state.Record {
	t.Helper()
	v := obs.Nodes[rec.Primary]
	v.Report.Serial = rec.Assignments[rec.Primary].Serial
	modify(&v.Report)
	obs.Nodes[rec.Primary] = v
	for _, s := range reconcile.ReadySteps(reconcile.Diff(rec.Spec, rec, obs)) {
		rec = reconciletest.Apply(t, rec, state.Command{BeginStep: &state.BeginStep{Step: s.ID, Change: *s.Change()}})
	}
	return rec
}

// canceled returns the cluster state after the restore in progress has been canceled, and its node has stopped it.
func canceled(t *testing.T, rec *state.Record, obs state.Observed) *state.Record {
	t.Helper()
	return afterReport(t, stopping(t, rec, obs), obs, func(*state.Report) {})
}

func TestACanceledRestoreReturnsToTheSyncSetAndTimeline(t *testing.T) {
	for _, node := range []string{"a", "b"} {
		before, after, obs := restoring(t, node)
		back := canceled(t, after, obs)
		if diff := cmp.Diff(before.Sync, back.Sync); diff != "" || back.Sync.Current.K == 0 {
			t.Errorf("restore on %s: sync sets (-before +after):\n%s", node, diff)
		}
		was, is := before.Assignments["a"], back.Assignments["a"]
		if diff := cmp.Diff(was.Settings, is.Settings); diff != "" {
			t.Errorf("restore on %s: settings of the primary (-before +after):\n%s", node, diff)
		}
		if is.Grant.Timeline != was.Grant.Timeline {
			t.Errorf("restore on %s: the primary is assigned timeline %d, want %d", node, is.Grant.Timeline, was.Grant.Timeline)
		}
	}
}

func TestARestoreIsNotCanceledWithoutACurrentReport(t *testing.T) {
	_, rec, obs := restoring(t, "b")
	for name, view := range map[string]state.NodeView{
		"overdue report": {Report: obs.Nodes["b"].Report, Reported: true},
		"new leader":     {},
	} {
		obs.Nodes["b"] = view
		if _, err := sim.Cancel(restore.Name)(rec, obs); err == nil {
			t.Errorf("%s: the restore was canceled", name)
		}
		if _, err := restore.Start(rec, obs, state.RestoreSource{Backup: "y"}, "c", "anna"); err != nil {
			t.Errorf("%s: the restore cannot be superseded either: %v", name, err)
		}
	}
}

func TestACancellationWaitsUntilTheNodeHasStopped(t *testing.T) {
	for _, rule := range []struct {
		name   string
		modify func(*state.Report)
		phase  string
	}{
		{"stopped", func(*state.Report) {}, "roll-back"},
		{"earlier assignment", func(r *state.Report) { r.Serial-- }, "stop-restore"},
		{"still restoring", func(r *state.Report) { r.Activity = &state.Activity{Step: state.StepRestore} }, "stop-restore"},
		{"not observed", func(r *state.Report) { r.Data, r.Server = pg.DataDirectory{}, pg.Server{} }, "stop-restore"},
		{"unreadable", func(r *state.Report) { r.Data, r.Server.State = pg.DataDirectory{}, pg.ServerStopped }, "roll-back"},
		{"unreadable and running", func(r *state.Report) { r.Data = pg.DataDirectory{Generation: 1} }, "roll-back"},
		{"too late", func(r *state.Report) { r.Data.Generation += 100 }, "restore-primary"},
	} {
		_, after, obs := restoring(t, "b")
		rec := afterReport(t, stopping(t, after, obs), obs, rule.modify)
		op, stops := rec.Operations[0], rule.phase == "stop-restore"
		if string(op.Phase.Name) != rule.phase || (op.Warning != "") != (rule.name == "too late") {
			t.Errorf("%s: phase %s with the warning %q, want phase %s", rule.name, op.Phase.Name, op.Warning, rule.phase)
		}
		canceled := rec.Assignments["b"].Data.Source.Kind == state.FromBackupCanceled
		if (rec.Primary == "a") != (rule.phase == "roll-back") || canceled != stops {
			t.Errorf("%s: the primary is %s, and b is assigned %+v", rule.name, rec.Primary, rec.Assignments["b"])
		}
		if _, err := restore.Start(rec, obs, state.RestoreSource{Backup: "y"}, "c", "anna"); stops && err != nil {
			t.Errorf("%s: the restore cannot be superseded: %v", rule.name, err)
		}
	}
}

// Without a blocker, ramctrl would follow the cancellation for ever.
func TestACancellationInAPausedClusterIsBlocked(t *testing.T) {
	_, after, obs := restoring(t, "b")
	paused := reconciletest.Apply(t, after, state.Command{Pause: &state.SetPause{Paused: true}})
	rec := stopping(t, paused, obs)
	if plan := reconcile.Diff(rec.Spec, rec, obs); len(plan.Blocked) != 1 || plan.Steps[0].WaitingFor != "ramctrl resume" {
		t.Errorf("steps %+v, blockers %+v", plan.Steps, plan.Blocked)
	}
}

// No failover replaces the node, so the cluster has no primary until an operator acts.
func TestALostNodeBlocksARestoreAndItsCancellation(t *testing.T) {
	_, running, obs := restoring(t, "b")
	stopped, report := stopping(t, running, obs), obs.Nodes["b"].Report
	unobservable := state.Report{Serial: stopped.Assignments["b"].Serial, Problem: &state.Problem{Text: "I/O error"}}
	for _, rule := range []struct {
		name    string
		rec     *state.Record
		view    state.NodeView
		blocked bool
	}{
		{"restore", running, state.NodeView{Report: report, Reported: true}, true},
		{"cancellation", stopped, state.NodeView{Report: report, Reported: true}, true},
		{"failed host", stopped, state.NodeView{Report: unobservable, Reported: true, Reachable: true}, true},
		{"lost with the leader", stopped, state.NodeView{SinceReport: state.FirstReportLimit}, true},
		{"new leader", stopped, state.NodeView{}, false},
	} {
		obs.Nodes["b"] = rule.view
		blockers := reconcile.Diff(rule.rec.Spec, rule.rec, obs).Blocked
		if rule.blocked != (len(blockers) == 1 && strings.Contains(blockers[0].Reason, "ramctrl backup restore --node")) {
			t.Errorf("%s: blockers %+v", rule.name, blockers)
		}
		if _, err := restore.Start(rule.rec, obs, state.RestoreSource{Backup: "y"}, "c", "anna"); err != nil {
			t.Errorf("%s: another node cannot be restored: %v", rule.name, err)
		}
	}
}

// Both commands are computed from the same cluster state, so only the transition can reject the second.
func TestAReleaseExcludesARestoreAndARotation(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, next := w.Record, *w.Record.Spec
	next.ReleaseTo = spec.ReleaseToService
	release := state.Command{AcceptSpec: &state.AcceptSpec{Spec: &next, Base: rec.Revision}}
	restoration, restoreErr := restore.Start(rec, w.Observed(), state.RestoreSource{Backup: "x"}, "b", "anna")
	rotation, rotateErr := secrets.Start(rec, state.Secrets{AdminToken: "a", PeerToken: "p", Superuser: "s", Replication: "r"})
	if err := errors.Join(restoreErr, rotateErr); err != nil {
		t.Fatal(err)
	}
	for _, change := range []state.StateChange{restoration, rotation} {
		start := state.Command{Operate: &change}
		if _, err := state.Transition(reconciletest.Apply(t, rec, start), release); !errors.Is(err, state.ErrStale) {
			t.Errorf("a release during %s: %v", change.Operation.Kind, err)
		}
		if _, err := state.Transition(reconciletest.Apply(t, rec, release), start); !errors.Is(err, state.ErrStale) {
			t.Errorf("%s during a release: %v", change.Operation.Kind, err)
		}
	}
}

// restoringLatest returns the cluster state after a restore to the end of the archive has begun on a node. The primary
// had reported the position 0/500.
func restoringLatest(t *testing.T, node string) (*state.Record, state.Observed) {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	change, err := restore.Start(w.Record, obs, state.RestoreSource{Repository: "main", Backup: "x", ArchivedUpTo: 0x500}, node, "anna")
	if err != nil {
		t.Fatal(err)
	}
	rec, err := state.Transition(w.Record, state.Command{At: obs.Now, By: "anna", Operate: &change})
	if err != nil {
		t.Fatal(err)
	}
	return rec, obs
}

func TestARestoreIsDeferredUntilThePreviousPrimaryHasStopped(t *testing.T) {
	if rec, _ := restoringLatest(t, "a"); rec.Assignments["a"].Data.Source.Kind == state.FromBackupDeferred {
		t.Error("the restore of the primary itself is deferred")
	}
	killed := func(v *state.NodeView) { v.Report.Data.ControlState = "in production" }
	unreachable := func(v *state.NodeView) { v.Reachable = false }
	for _, rule := range []struct {
		name            string
		server          pg.ServerState
		modify          func(*state.NodeView)
		elapsed         time.Duration
		begins, warning bool
	}{
		{name: "running", server: pg.ServerRunning},
		{name: "still archiving", server: pg.ServerStopping, elapsed: time.Minute},
		{name: "earlier assignment", server: pg.ServerStopped, modify: func(v *state.NodeView) { v.Report.Serial-- }},
		{name: "new leader", modify: func(v *state.NodeView) { *v = state.NodeView{} }},
		{name: "stopped", server: pg.ServerStopped, begins: true},
		{name: "killed", server: pg.ServerStopped, modify: killed, begins: true, warning: true},
		{name: "unreachable", server: pg.ServerRunning, modify: unreachable, begins: true, warning: true},
		{name: "hangs", server: pg.ServerStopping, elapsed: 2 * time.Minute, begins: true, warning: true},
	} {
		rec, obs := restoringLatest(t, "b")
		old := obs.Nodes["a"]
		old.Report.Serial, old.Report.Server.State = rec.Assignments["a"].Serial, rule.server
		old.Report.Data.ControlState, old.Report.Data.Checkpoint, old.Report.Data.SegmentSize = "shut down", 0x2028, 0x1000
		if rule.modify != nil {
			rule.modify(&old)
		}
		obs.Nodes["a"], obs.Now = old, obs.Now.Add(rule.elapsed)
		rec = afterReport(t, rec, obs, func(*state.Report) {})
		begins, warning := rec.Assignments["b"].Data.Source.Kind != state.FromBackupDeferred, rec.Operations[0].Warning
		if begins != rule.begins || (warning != "") != rule.warning {
			t.Errorf("%s: the restore begins: %t; warning %q", rule.name, begins, warning)
		}
		want := pg.LSN(0x500)
		if rule.name == "stopped" {
			want = 0x2000
		}
		if p, _ := restore.InProgress(rec); p.Source.ArchivedUpTo != want || *rec.Assignments["b"].Restore() != p.Source {
			t.Errorf("%s: the source is %+v, and %+v is assigned; want WAL up to %s", rule.name, p.Source, rec.Assignments["b"].Restore(), want)
		}
	}
}

func TestARestoreWarnsIfTheArchiveLacksTheLastWrites(t *testing.T) {
	for end, want := range map[pg.LSN]string{0x400: "the archive ended at LSN 0/400", 0x500: "", 0x600: ""} {
		rec, obs := restoringLatest(t, "a")
		rec = afterReport(t, rec, obs, func(r *state.Report) {
			r.Data.Generation, r.Server.SwitchPoint = rec.MinGeneration, end
			r.WrittenSerial, r.LoadedSerial, r.AppliedSerial = r.Serial, r.Serial, r.Serial
		})
		if op := rec.Operations[0]; op.Phase.Name != "clone-standbys" || !strings.HasPrefix(op.Warning, want) || want == "" && op.Warning != "" {
			t.Errorf("recovered to %s: phase %s with the warning %q, want %q", end, op.Phase.Name, op.Warning, want)
		}
	}
}

func TestThePreviousPrimaryKeepsItsDataThroughASecondRestore(t *testing.T) {
	rec, obs := restoringLatest(t, "b")
	obs.Nodes["a"] = state.NodeView{Report: obs.Nodes["a"].Report, Reported: true}
	rec = afterReport(t, rec, obs, func(*state.Report) {})
	rec = afterReport(t, rec, obs, func(r *state.Report) {
		r.Data.Generation, r.Server.Recovery = rec.MinGeneration, false
		r.WrittenSerial, r.LoadedSerial, r.AppliedSerial = r.Serial, r.Serial, r.Serial
	})
	if _, restoring := restore.InProgress(rec); restoring {
		t.Fatal("the first restore is not complete")
	}
	obs.Nodes["a"] = state.NodeView{Report: obs.Nodes["a"].Report, Reported: true, Reachable: true}
	for _, node := range []string{"a", "b"} {
		change, err := restore.Start(rec, obs, state.RestoreSource{Backup: "y"}, node, "anna")
		if err != nil {
			t.Fatal(err)
		}
		second := reconciletest.Apply(t, rec, state.Command{Operate: &change})
		if a := second.Assignments["a"]; !a.Data.KeepOldCopy {
			t.Errorf("during a second restore on %s, node a is assigned %+v", node, a)
		}
		if a := canceled(t, second, obs).Assignments["a"]; !a.Data.KeepOldCopy {
			t.Errorf("after a second restore on %s is canceled, node a is assigned %+v", node, a)
		}
	}
}
