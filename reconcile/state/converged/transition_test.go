package converged

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

func change(c state.StateChange) state.Command {
	return state.Command{BeginStep: &state.BeginStep{Step: "x", Change: c}}
}

func TestInvalidCommandsAreRejected(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c w(witness)")
	rec := w.Record
	serial := rec.Assignments["b"].Serial
	next := func(serial uint64) []state.Assignment {
		return []state.Assignment{{Node: "b", Serial: serial}}
	}
	two := state.SyncSet{K: 2, Members: []string{"b", "c"}}
	for _, rule := range []struct {
		name    string
		cmd     state.Command
		wantErr string
	}{
		{"empty", state.Command{}, "empty"},
		{"a second bootstrap", state.Command{Bootstrap: &state.Bootstrap{}}, "already been formed"},
		{"no spec", state.Command{AcceptSpec: &state.AcceptSpec{Base: 1}}, "no spec"},
		{"a spec that was planned for another revision", state.Command{AcceptSpec: &state.AcceptSpec{Base: 7, Spec: rec.Spec}}, "has changed"},
		{"the spec of another cluster", state.Command{AcceptSpec: &state.AcceptSpec{Base: 1, Spec: reconciletest.MustSpec(t, "a; name=other")}}, "other"},
		{"a member without a name", state.Command{AddMember: &state.AddMember{}}, "needs a name"},
		{"a step of another revision", change(state.StateChange{Revision: 9}), "has changed"},
		{"an assignment that skips a serial", change(state.StateChange{Revision: 1, Assignments: next(serial + 2)}), "has changed"},
		{"an assignment that repeats a serial", change(state.StateChange{Revision: 1, Assignments: next(serial)}), "has changed"},
		{"an assignment for an unknown node", change(state.StateChange{Revision: 1, Assignments: []state.Assignment{{Node: "z", Serial: 1}}}), "not a member"},
		{"a term that is not the next one", change(state.StateChange{Revision: 1, GrantPrimary: &state.GrantPrimary{Node: "b", Term: 9}}), "has changed"},
		{"a new primary without a failover", change(state.StateChange{Revision: 1, Reset: &state.ResetCluster{Term: rec.Term, Primary: "b"}}), "no grounds"},
		{"another system identifier", change(state.StateChange{Revision: 1, SystemID: 9}), "system identifier"},
		{"activating a sync set that was never the next one", change(state.StateChange{Revision: 1, ActivateSync: &state.ActivateSync{Set: rec.Sync.Current}}), "has changed"},
		{"restarting an unknown node", state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"z"}}}, "not a member"},
		{"restarting a witness", state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"w"}}}, "holds no data"},
		{"a clone of the primary", state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerReinit, Nodes: []string{"a"}}}, "is the primary"},
		{"an unknown request", state.Command{RequestAction: &state.RequestAction{Trigger: "dance", Nodes: []string{"b"}}}, "dance"},
		{"progress of another run", state.Command{Progress: &state.Progress{Run: 99}}, "has changed"},
	} {
		t.Run(rule.name, func(t *testing.T) { reconciletest.WantRejected(t, rec, rule.cmd, rule.wantErr) })
	}
	t.Run("anything before the cluster is formed", func(t *testing.T) {
		reconciletest.WantRejected(t, &state.Record{}, state.Command{DeferSpec: &state.DeferSpec{}}, "not been formed")
	})
	t.Run("activating a sync set while another is pending", func(t *testing.T) {
		pending, err := state.Transition(rec, change(state.StateChange{Revision: 1, Sync: &two}))
		if err != nil {
			t.Fatal(err)
		}
		reconciletest.WantRejected(t, pending, change(state.StateChange{Revision: 1, ActivateSync: &state.ActivateSync{Set: state.SyncSet{K: 1}}}), "not the next")
	})
	t.Run("a step while paused", func(t *testing.T) {
		paused, err := state.Transition(rec, state.Command{Pause: &state.SetPause{Paused: true}})
		if err != nil {
			t.Fatal(err)
		}
		reconciletest.WantRejected(t, paused, change(state.StateChange{Revision: 1}), "paused")
	})
}

func TestAStaleCommandIsErrStale(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	_, err := state.Transition(w.Record, state.Command{AcceptSpec: &state.AcceptSpec{Base: 7, Spec: w.Record.Spec}})
	if !errors.Is(err, state.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}

func TestAcceptingTheSameSpecCreatesNoRevision(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	next, err := state.Transition(w.Record, state.Command{AcceptSpec: &state.AcceptSpec{Base: 1, Spec: reconciletest.MustSpec(t, "a b")}})
	if err != nil || next.Revision != 1 || len(next.History) != 1 {
		t.Errorf("revision %d, %d in history, %v", next.Revision, len(next.History), err)
	}
}

func TestRollbackCreatesANewRevision(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	for _, text := range []string{"a b; work_mem=1MB", "a b"} {
		if err := w.Accept(reconciletest.MustSpec(t, text)); err != nil {
			t.Fatal(err)
		}
	}
	rec := w.Record
	if rec.Revision != 3 || rec.History[0].Digest != rec.History[2].Digest {
		t.Errorf("revision %d, history %+v", rec.Revision, rec.History)
	}
	if rec.Run == nil || rec.Run.Revision != 2 {
		t.Errorf("the run of revision 2 has steps in progress, and has to end: %+v", rec.Run)
	}
}

func TestALaterRunSupersedesTheOneInProgress(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	for _, text := range []string{"a b; work_mem=1MB", "a b; work_mem=2MB"} {
		if err := w.Accept(reconciletest.MustSpec(t, text)); err != nil {
			t.Fatal(err)
		}
	}
	old := w.Record.Runs[len(w.Record.Runs)-1]
	if old.State != state.RunSuperseded || old.Revision != 2 || w.Record.Run.Revision != 3 {
		t.Errorf("%+v, then %+v", old, w.Record.Run)
	}
}

func TestRequestsEndWhenTheyAreFulfilled(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, cause := range []state.Trigger{state.TriggerRestart, state.TriggerReload, state.TriggerReinit} {
		if err := w.RequestAction(cause, "c"); err != nil {
			t.Fatal(err)
		}
		if err := w.Converge(200); err != nil {
			t.Fatal(err)
		}
		if len(w.Record.Requests) != 0 {
			t.Errorf("%s: remaining requests %+v", cause, w.Record.Requests)
		}
		kind := map[state.Trigger]string{state.TriggerRestart: "restart/c", state.TriggerReload: "configure/c", state.TriggerReinit: "clone/c"}[cause]
		if !slices.Contains(w.SeenSteps, kind) {
			t.Errorf("%s: executed steps %v", cause, w.SeenSteps)
		}
	}
}

func TestClusterStateIsBounded(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := w.Record
	for i := range 1200 {
		var err error
		rec, err = state.Transition(rec, state.Command{Pause: &state.SetPause{Paused: i%2 == 0}})
		if err != nil {
			t.Fatal(err)
		}
	}
	if len(rec.Events) != 1000 || rec.Events[999].Seq != rec.LastEvent {
		t.Errorf("%d events, last %d of %d", len(rec.Events), rec.Events[999].Seq, rec.LastEvent)
	}
}

func TestASupersededSyncSetStillApplies(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c w(witness)")
	fresh := *w.Record
	fresh.Sync = state.SyncState{}
	rec := &fresh
	first, second := state.SyncSet{K: 1, Members: []string{"b", "c"}}, state.SyncSet{K: 1, Members: []string{"b"}}
	for _, effect := range []state.StateChange{{Revision: 1, Sync: &first}, {Revision: 1, Sync: &second}} {
		next, err := state.Transition(rec, change(effect))
		if err != nil {
			t.Fatal(err)
		}
		rec = next
	}
	if diff := cmp.Diff([]state.SyncSet{{}, first, second}, rec.Sync.All()); diff != "" {
		t.Errorf("sync sets that apply (-want +got):\n%s", diff)
	}
	activate := func(term uint64, since pg.LSN, flushed map[string]pg.LSN) state.Command {
		evidence := promotion.Activation{Term: term, Since: since, Flushed: flushed}
		return change(state.StateChange{Revision: 1, ActivateSync: &state.ActivateSync{Set: second, Evidence: evidence}})
	}
	const unproven = "may depend on an earlier sync set"
	reconciletest.WantRejected(t, rec, activate(rec.Term, 0, map[string]pg.LSN{"b": 100}), unproven)
	reconciletest.WantRejected(t, rec, activate(rec.Term, 100, map[string]pg.LSN{"b": 99, "c": 100}), unproven)
	reconciletest.WantRejected(t, rec, activate(rec.Term-1, 100, map[string]pg.LSN{"b": 100}), "observed in term")
	rec, err := state.Transition(rec, activate(rec.Term, 100, map[string]pg.LSN{"b": 100}))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]state.SyncSet{second}, rec.Sync.All()); diff != "" {
		t.Errorf("sync sets that apply after the activation (-want +got):\n%s", diff)
	}
}
