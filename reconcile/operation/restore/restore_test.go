package restore_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var backupEnd = state.RestoreSource{Repository: "main", Backup: "x", Target: state.RecoveryTarget{Immediate: true}}

// inPhase returns a cluster with the primary a, whose restore on node b has just entered a phase.
func inPhase(t *testing.T, phase string, r restore.Request) *sim.World {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	w.TakeBackup()
	r.Node = "b"
	if err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		return restore.Start(rec, obs, r)
	}); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if op := w.Record.ActiveOperation(restore.Name); op != nil && op.Phase.Name == phase {
			return w
		}
		w.Rounds(1)
	}
	t.Fatalf("the restore does not reach the phase %s\n%s", phase, w.Transcript(100))
	return nil
}

func TestWhatEachPhasePermits(t *testing.T) {
	type permits struct{ Failover, Cancel, Restore bool }
	for _, c := range []struct {
		phase   string
		request restore.Request
		want    permits
	}{
		{"stage", restore.Request{}, permits{Failover: true, Cancel: true}},
		{"stop-writes", restore.Request{}, permits{Cancel: true}},
		{"activate", restore.Request{}, permits{Restore: true}},
		{"start-primary", restore.Request{}, permits{Failover: true, Restore: true}},
	} {
		c.request.Source = backupEnd
		w := inPhase(t, c.phase, c.request)
		rec, obs := w.Record, w.Observed()
		begin := failover.BeginRequested(rec, state.KindFailover, "", failover.Consent{})
		_, failoverErr := state.Transition(rec, state.Command{BeginFailover: begin})
		_, cancelErr := sim.Cancel(restore.Name)(rec, state.Observed{})
		_, restoreErr := restore.Start(rec, obs, restore.Request{Node: "c"})
		got := permits{failoverErr == nil, cancelErr == nil, restoreErr == nil}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.phase, diff)
		}
		if unchanged := rec.Term == 1 && rec.Sync.Current.K == 1 && rec.MinGeneration == 0; unchanged != c.want.Cancel {
			t.Errorf("%s: term %d, sync sets %+v, generation %d", c.phase, rec.Term, rec.Sync, rec.MinGeneration)
		}
	}
}

// fenced returns a restore in the phase stop-writes, and observations in which the primary has shut down cleanly.
func fenced(t *testing.T, source state.RestoreSource) (*state.Record, state.Observed) {
	t.Helper()
	w := inPhase(t, "stop-writes", restore.Request{Source: source})
	obs := w.Observed()
	a := obs.Nodes["a"]
	a.Report.Serial, a.Report.Server = w.Record.Assignments["a"].Serial, pg.Server{State: pg.ServerStopped}
	a.Report.Data.ControlState, a.Report.Data.Checkpoint, a.Report.Data.SegmentSize = "shut down", 0x2028, 0x1000
	obs.Nodes["a"] = a
	return w.Record, obs
}

// commitCommand returns the command of the only step that is ready.
func commitCommand(t *testing.T, rec *state.Record, obs state.Observed) state.Command {
	t.Helper()
	steps := planner.ReadySteps(planner.Diff(rec.Spec, rec, obs))
	if len(steps) != 1 {
		t.Fatalf("ready steps: %+v", steps)
	}
	return state.Command{At: obs.Now, BeginStep: &state.BeginStep{Step: steps[0].ID, Change: *steps[0].Change()}}
}

func TestACommitAndACancellationExcludeEachOther(t *testing.T) {
	rec, obs := fenced(t, backupEnd)
	change, err := sim.Cancel(restore.Name)(rec, obs)
	if err != nil {
		t.Fatal(err)
	}
	commit, cancel := commitCommand(t, rec, obs), state.Command{Operate: &change}
	for _, order := range [][2]state.Command{{commit, cancel}, {cancel, commit}} {
		if _, err := state.Transition(reconciletest.Apply(t, rec, order[0]), order[1]); !errors.Is(err, state.ErrStale) {
			t.Errorf("the second command: %v", err)
		}
	}
}

func TestTheCommitRecordsWhatItAbandons(t *testing.T) {
	rec, obs := fenced(t, backupEnd)
	rec.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{
		{ID: "early", Timeline: 1, StopLSN: 0x200, OnAbandonedTimeline: true}, {ID: "late", Timeline: 1, StopLSN: 1 << 40},
	}}}
	done, err := state.Transition(rec, commitCommand(t, rec, obs))
	if err != nil {
		t.Fatal(err)
	}
	if b := done.Catalogs["main"].Backups; b[0].OnAbandonedTimeline || !b[1].OnAbandonedTimeline {
		t.Errorf("only the late backup must be abandoned, but the catalog has %+v", b)
	}
	for offset, want := range map[time.Duration]bool{-time.Minute: true, time.Minute: false} {
		if got := done.RestoredSince(obs.Now.Add(offset)); got != want {
			t.Errorf("RestoredSince at %s from the commit is %t", offset, got)
		}
	}
	for name, want := range map[string]bool{"a": true, "b": true, "c": false} {
		if got := done.Assignments[name].Data.KeepOldCopy; got != want {
			t.Errorf("node %s has KeepOldCopy = %t", name, got)
		}
	}
}

func TestACopyIsDiscardedOnlyWhenItsRestoreIsKnownNotToNeedIt(t *testing.T) {
	for phase, want := range map[string]bool{"stage": false, "activate": false, "start-primary": true} {
		rec := inPhase(t, phase, restore.Request{Source: backupEnd}).Record
		if got := restore.MayDiscard(rec, "c", rec.LastOperation); got != want {
			t.Errorf("%s: MayDiscard = %t", phase, got)
		}
		if restore.MayDiscard(rec, "c", rec.LastOperation+1) {
			t.Errorf("%s: an outdated cluster state discards the copy of a later restore", phase)
		}
	}
}

func TestALostNodeBlocksARestore(t *testing.T) {
	for _, phase := range []string{"stage", "activate"} {
		w := inPhase(t, phase, restore.Request{Source: backupEnd})
		obs := w.Observed()
		for _, lost := range []bool{true, false} { // otherwise the leader is new
			obs.Nodes["b"] = state.NodeView{Reported: lost}
			advises := func(b planner.Blocker) bool { return strings.Contains(b.Reason, "backup restore --node") }
			if blockers := planner.Diff(w.Record.Spec, w.Record, obs).Blocked; slices.ContainsFunc(blockers, advises) != lost {
				t.Errorf("%s, lost %t: blockers %+v", phase, lost, blockers)
			}
		}
	}
}

func TestARestoreIsNotCommittedWhileThePrimaryMayCommitWithAStandby(t *testing.T) {
	for lost, wantCommit := range map[string]bool{"a": true, "a c": false} {
		w := inPhase(t, "stop-writes", restore.Request{Source: backupEnd})
		obs := w.Observed()
		for name := range strings.FieldsSeq(lost) {
			obs.Nodes[name] = state.NodeView{Reported: true}
		}
		commits := func(s planner.Step) bool { return s.Change() != nil && s.Change().Reset != nil }
		plan := planner.Diff(w.Record.Spec, w.Record, obs)
		if got := slices.ContainsFunc(planner.ReadySteps(plan), commits); got != wantCommit {
			t.Errorf("without %s: committed is %t, want %t; blockers %+v", lost, got, wantCommit, plan.Blocked)
		}
	}
}

// Both commands are computed from the same cluster state, so only the transition can reject the second.
func TestAReleaseExcludesARestoreAndARotation(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, next := w.Record, *w.Record.Spec
	next.ReleaseTo = spec.ReleaseToService
	release := state.Command{AcceptSpec: &state.AcceptSpec{Spec: &next, Base: rec.Revision}}
	restoration, restoreErr := restore.Start(rec, w.Observed(), restore.Request{Node: "b"})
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

func TestTheEndOfTheArchiveIsStagedAfterThePrimaryHasStopped(t *testing.T) {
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
		{name: "hangs", server: pg.ServerStopping, elapsed: 3 * time.Minute, begins: true, warning: true},
	} {
		rec, obs := fenced(t, state.RestoreSource{ArchivedUpTo: 0x500})
		old := obs.Nodes["a"]
		if old.Report.Server.State = rule.server; rule.modify != nil {
			rule.modify(&old)
		}
		obs.Nodes["a"], obs.Now = old, obs.Now.Add(rule.elapsed)
		progress := planner.UpdateRun(rec, obs, planner.Diff(rec.Spec, rec, obs))
		rec = reconciletest.Apply(t, rec, state.Command{Progress: &progress})
		op := rec.ActiveOperation(restore.Name)
		if (op.Phase.Name == "stage-offline") != rule.begins || (op.Warning != "") != rule.warning {
			t.Errorf("%s: phase %s, warning %q", rule.name, op.Phase.Name, op.Warning)
		}
		want := pg.LSN(0x500)
		if rule.name == "stopped" {
			want = 0x2000
		}
		if task, _ := restore.TaskOf(rec, "b"); task.Source.ArchivedUpTo != want {
			t.Errorf("%s: the source is %+v, want WAL up to %s", rule.name, task.Source, want)
		}
	}
}

func TestARestoreWarnsIfTheArchiveLacksTheLastWrites(t *testing.T) {
	w := inPhase(t, "stop-writes", restore.Request{Source: state.RestoreSource{ArchivedUpTo: 1 << 40}})
	w.InjectFault(sim.ServerDies, "a")
	if err := w.Converge(300); err != nil {
		t.Fatal(err)
	}
	if op, _ := w.Record.Operation(w.Record.LastOperation); !strings.HasPrefix(op.Warning, "the archive ended at LSN") {
		t.Errorf("%+v", op)
	}
}

func TestThePreviousPrimaryKeepsItsDataThroughASecondRestore(t *testing.T) {
	rec, obs := fenced(t, backupEnd)
	c := rec.Assignments["c"]
	c.Data.KeepOldCopy = true
	rec.Assignments["c"], rec.MinGeneration = c, c.Data.Generation+1
	if done := reconciletest.Apply(t, rec, commitCommand(t, rec, obs)); !done.Assignments["c"].Data.KeepOldCopy {
		t.Errorf("node c is assigned %+v", done.Assignments["c"].Data)
	}
}

func TestARestoreOfANewerVersionIsReportedAndLeftUnchanged(t *testing.T) {
	for want, change := range map[string]func(*state.Operation){
		"its kind is unknown":       func(op *state.Operation) { op.Kind = "later" },
		`phase "later" is unknown`:  func(op *state.Operation) { op.Phase.Name = "later" },
		`stage "later" is unknown`:  func(op *state.Operation) { op.Params = []byte(`{"node":"a","goal":"later"}`) },
		`unknown field "new_field"`: func(op *state.Operation) { op.Params = append([]byte(`{"new_field":1,`), op.Params[1:]...) },
	} {
		t.Run(want, func(t *testing.T) {
			w := inPhase(t, "stage", restore.Request{Source: backupEnd})
			rec := *w.Record
			rec.Operations = slices.Clone(rec.Operations)
			op := &rec.Operations[len(rec.Operations)-1]
			change(op)
			plan := planner.Diff(rec.Spec, &rec, w.Observed())
			if len(plan.Steps) > 0 || len(plan.Blocked) != 1 || !strings.Contains(plan.Blocked[0].Reason, want) {
				t.Errorf("the plan has the steps %+v and the blockers %+v", plan.Steps, plan.Blocked)
			}
			if _, err := planner.CancelOperation(&rec, w.Observed(), *op, "ann"); err == nil {
				t.Error("the operation can be canceled")
			}
			task, _ := restore.TaskOf(&rec, "a")
			if inParams := op.Kind == restore.Name && op.Phase.Name == "stage"; inParams && !strings.Contains(task.Rejection, want) {
				t.Errorf("the node carries out %+v", task)
			}
		})
	}
}

func TestARestoreThatAnOlderVersionHoldsIsNeverCommitted(t *testing.T) {
	for _, c := range []struct{ phase, like, goal string }{
		{"stage", "stage", "fetch"},
		{"stage", "stage", "inspect"},
		{"hold", "stage", "inspect"},
		{"hold-offline", "stage-offline", "inspect"},
	} {
		t.Run(c.phase+" "+c.goal, func(t *testing.T) {
			stopsWrites := c.like == "stage-offline"
			w := inPhase(t, c.like, restore.Request{Source: backupEnd, StopWrites: stopsWrites})
			rec, obs := *w.Record, w.Observed()
			if err := restore.CheckNotHeld(&rec); err != nil {
				t.Errorf("an ordinary restore keeps ramd from starting: %v", err)
			}
			rec.Operations = slices.Clone(rec.Operations)
			op := &rec.Operations[len(rec.Operations)-1]
			op.Phase.Name = c.phase
			op.Params = []byte(`{"node":"b","hold":true,"goal":"` + c.goal + `"}`)
			if restore.CheckNotHeld(&rec) == nil {
				t.Error("ramd starts")
			}
			if task, _ := restore.TaskOf(&rec, "b"); task.Rejection == "" {
				t.Errorf("the node carries out %+v", task)
			}

			progress := planner.UpdateRun(&rec, obs, planner.Diff(rec.Spec, &rec, obs))
			after := reconciletest.Apply(t, &rec, state.Command{Progress: &progress})
			if stopsWrites {
				after = reconciletest.Apply(t, after, commitCommand(t, after, obs))
			}
			ended, _ := after.Operation(op.ID)
			if ended.Outcome != state.OutcomeFailed || !strings.Contains(ended.Message, "--hold was removed") {
				t.Errorf("the restore is %+v, want a failure", ended)
			}
			if after.Term != rec.Term || after.Assignments["a"].Fenced() {
				t.Errorf("the primary does not continue: term %d, %+v", after.Term, after.Assignments["a"])
			}
		})
	}
}
