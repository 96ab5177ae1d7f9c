package planner_test

import (
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// run parses a run such as "configure/b:running restart/b:pending".
func run(words string) *state.Run {
	r := &state.Run{ID: 3, State: state.RunRunning}
	for word := range strings.FieldsSeq(words) {
		id, current, _ := strings.Cut(word, ":")
		kind, node, _ := strings.Cut(id, "/")
		r.Steps = append(r.Steps, state.RunStep{ID: id, Kind: state.StepKind(kind), Node: node, State: state.StepState(current)})
	}
	return r
}

// planOf parses a plan such as "configure/b restart/b<configure/b". Its steps need no command from the leader.
func planOf(words string) planner.Plan {
	var p planner.Plan
	for word := range strings.FieldsSeq(words) {
		id, after, waits := strings.Cut(word, "<")
		kind, node, _ := strings.Cut(id, "/")
		s := planner.Step{ID: id, Kind: state.StepKind(kind), Node: node}
		if waits {
			s.After = []string{after}
		}
		p.Steps = append(p.Steps, s)
	}
	return p
}

func progressLine(p state.Progress) string {
	var parts []string
	add := func(word string, ids []string) {
		if len(ids) > 0 {
			parts = append(parts, word+" "+strings.Join(ids, " "))
		}
	}
	if p.BeginRun != "" {
		parts = append(parts, "open "+string(p.BeginRun))
	}
	var added []string
	for _, s := range p.AddSteps {
		added = append(added, s.ID)
	}
	add("add", added)
	add("started", p.Started)
	add("done", p.Done)
	add("dropped", p.Dropped)
	if p.Finish {
		parts = append(parts, "finish")
	}
	return strings.Join(parts, "; ")
}

func TestUpdateRun(t *testing.T) {
	for _, rule := range []struct{ name, run, plan, want string }{
		{"without a run and steps nothing happens", "none", "", ""},
		{"steps without a run begin one", "none", "start/b", "open reconcile; add start/b; started start/b"},
		{"a step that an agent executes has begun", "configure/b:pending", "configure/b", "started configure/b"},
		{"a step that waits for another has not begun", "configure/b:running restart/b:pending", "configure/b restart/b<configure/b", ""},
		{"a step that is no longer in the plan is done", "configure/b:running restart/b:pending", "restart/b", "started restart/b; done configure/b"},
		{"a step that is missing from the plan is not dropped while others remain", "configure/b:running restart/b:pending", "configure/b", ""},
		{"a step that was never needed is dropped in the end", "configure/b:running restart/b:pending", "", "done configure/b; dropped restart/b; finish"},
		{"a step that needs no command is done, not dropped", "join/d:pending start/d:pending configure/b:running", "configure/b", "done join/d start/d"},
		{"a step that reappears begins again", "start/b:done", "start/b", "started start/b"},
		{"a clone includes the start of its standby", "clone/c:running", "start/c", ""},
		{"an upgrade includes the start of its standby", "upgrade/c:running", "start/c", ""},
		{"a start after a finished clone is a new step", "clone/c:done", "start/c", "add start/c; started start/c"},
		{"an unplanned step is added", "configure/b:running", "configure/b clone/c", "add clone/c; started clone/c"},
		{"nothing is recorded without a change", "configure/b:running", "configure/b", ""},
		{"an empty plan finishes the run", "configure/b:done", "", "finish"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			rec := &state.Record{Format: 1}
			if rule.run != "none" {
				rec.Run = run(rule.run)
			}
			obs := state.Observed{Nodes: map[string]state.NodeView{}}
			rec.Members = map[string]state.Member{"b": {}, "c": {}, "d": {}}
			for name := range rec.Members {
				obs.Nodes[name] = state.NodeView{Reported: true, Reachable: true, Report: state.Report{Server: pg.Server{State: pg.ServerRunning}}}
			}
			got := planner.UpdateRun(rec, obs, planOf(rule.plan))
			if diff := cmp.Diff(rule.want, progressLine(got)); diff != "" {
				t.Error(diff)
			}
			if got.Empty() != (rule.want == "") {
				t.Errorf("empty is %v", got.Empty())
			}
			rec.Pause = &state.Pause{}
			if got := planner.UpdateRun(rec, obs, planOf(rule.plan)); !got.Empty() {
				t.Errorf("paused: %+v", got)
			}
		})
	}
}

func TestACloneIsDoneWhenItsStandbyRuns(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Run = run("clone/c:running")
	for seen, want := range map[string]string{"c stopped": "", "": "done clone/c; finish"} {
		obs := reconciletest.Observe(t, w, seen)
		if got := progressLine(planner.UpdateRun(&rec, obs, planner.Diff(rec.Spec, &rec, obs))); got != want {
			t.Errorf("with %q the progress is %q, want %q", seen, got, want)
		}
	}
}

// A step also disappears from the plan when its node fails, or when a failover intervenes.
func TestAStepIsDoneOnlyWhenItsOutcomeIsObserved(t *testing.T) {
	for _, rule := range []struct{ name, run, seen, want string }{
		{"a standby that streams", "start/c:running rewind/c:running follow/c:running", "", "done start/c rewind/c follow/c"},
		{"a dead host is neither rewound nor streaming", "start/c:pending rewind/c:running follow/c:running", "c silent", ""},
		{"a stopped server is neither rewound nor streaming", "start/c:running rewind/c:running follow/c:running", "c stopped", ""},
		{"a disconnected server has started but does not stream", "start/c:running follow/c:running", "c idle", "done start/c"},
		{"a clone that the failover has interrupted", "clone/c:running", "c absent", ""},
		{"a complete clone", "clone/c:running", "c stopped", "done clone/c"},
		{"a configuration that is not loaded", "configure/c:running", "c unwritten", ""},
		{"a restart that has not happened", "restart/c:running", "c stopped", ""},
		{"an unreachable node has not finished retiring", "retire/c:running", "c silent 1m", ""},
		{"a primary that is not promoted yet", "failover/:running", "a stopped", ""},
		{"a primary that accepts writes", "failover/:running", "", "done failover/"},
		{"slots on a node that is no longer the primary", "slots/a:running slots/c:running", "", "done slots/a"},
		{"a node that is still a member", "leave/c:running", "", ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec := *w.Record
			rec.Run = run(rule.run)
			got := planner.UpdateRun(&rec, reconciletest.Observe(t, w, rule.seen), planOf("configure/b"))
			got.AddSteps, got.Started = nil, nil
			if diff := cmp.Diff(rule.want, progressLine(got)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestARewindThatACloneReplacesIsNeverDone(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Run = run("start/c:running rewind/c:running")
	got := planner.UpdateRun(&rec, reconciletest.Observe(t, w, "c stopped"), planOf("clone/c"))
	if progressLine(got) != "add clone/c; started clone/c; dropped start/c rewind/c" || got.Incomplete["rewind/c"] == "" {
		t.Errorf("when the clone begins: %+v", got)
	}
	cloning := reconciletest.Apply(t, &rec, state.Command{Progress: &got})
	if got := progressLine(planner.UpdateRun(cloning, w.Observed(), planner.Plan{})); got != "done clone/c; finish" {
		t.Errorf("when the standby runs: %s", got)
	}
}

func TestAChangeOfRamdIsOneEvent(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	before := len(rec.Events)
	for _, version := range []string{"v1", "v1", "", "v2", "v2"} {
		obs := state.Observed{Nodes: map[string]state.NodeView{"b": {Report: state.Report{
			RamdFacts: state.RamdFacts{Ramd: version},
		}}}}
		if progress := (state.Progress{RamdVersions: state.NewRamdVersions(rec, obs)}); !progress.Empty() {
			rec = reconciletest.Apply(t, rec, state.Command{Progress: &progress})
		}
	}
	if got := rec.Events[before:]; len(got) != 1 || got[0].Message != "node b now runs ramd v2 instead of v1" {
		t.Errorf("events: %+v", got)
	}
}

func TestAFailedStepIsNotDone(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, w.Observed()
	rec.Run = run("objects/a:running upgrade/check:running")
	rec.Run.Steps[1].Node = ""
	rec.Operations = []state.Operation{{ID: 1, Kind: "major-upgrade", Phase: state.Phase{Name: "rehearse"}}}
	primary := obs.Nodes["a"]
	primary.Report.Objects = &state.ObjectReport{
		Revision: rec.Revision, Run: rec.Run.ID, Unfinished: []string{"role.app"}, Problems: []string{"no password file"},
	}
	obs.Nodes["a"] = primary
	got := planner.UpdateRun(&rec, obs, planner.Plan{Blocked: []planner.Blocker{{Reason: "the cause"}}})
	if diff := cmp.Diff("dropped objects/a upgrade/check; finish", progressLine(got)); diff != "" || len(got.Incomplete) != 2 {
		t.Errorf("%s\nincomplete: %q", diff, got.Incomplete)
	}
}

func TestARunDoesNotEndWhileARestoreSuspendsPlanning(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Run, rec.Rollout = run("sync/a:running restart/b:pending"), &state.Rollout{}
	stopWrites := state.Phase{Name: "stop-writes", Locks: state.WholeCluster}
	rec.Operations = []state.Operation{{ID: 1, Kind: state.RestoreOperation, Phase: stopWrites}}
	if got := planner.UpdateRun(&rec, w.Observed(), planner.Plan{}); !got.Empty() {
		t.Errorf("got %+v, want no progress", got)
	}
}

func TestAFinishedRunListsItsIncompleteSteps(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Run = run("rewind/c:running restart/b:pending")
	got := planner.UpdateRun(&rec, reconciletest.Observe(t, w, "c silent"), planner.Plan{})
	if diff := cmp.Diff("dropped rewind/c restart/b; finish", progressLine(got)); diff != "" {
		t.Error(diff)
	}
	after := reconciletest.Apply(t, &rec, state.Command{Progress: &got})
	steps := after.Runs[len(after.Runs)-1].Steps
	if !strings.HasPrefix(steps[0].Incomplete, "node c is unreachable") || steps[1].Incomplete != "" {
		t.Errorf("steps: %+v", steps)
	}
	if e := after.Events[len(after.Events)-2]; e.Node != "c" || e.Severity != state.Warning || e.Reason != steps[0].Incomplete {
		t.Errorf("event: %+v", e)
	}
}

// The sync step of a primary that a failover has replaced can never be seen to complete.
func TestStepDroppedAfterConvergenceIsNotIncomplete(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Run = run("sync/b:running")
	got := planner.UpdateRun(&rec, w.Observed(), planner.Plan{})
	if progressLine(got) != "dropped sync/b; finish" || len(got.Incomplete) > 0 {
		t.Errorf("converged: %+v", got)
	}
	blocked := planner.Plan{Blocked: []planner.Blocker{{Node: "b", Reason: "no space left"}}}
	if got := planner.UpdateRun(&rec, w.Observed(), blocked); got.Incomplete["sync/b"] == "" {
		t.Errorf("blocked: %+v", got)
	}
}

func TestARunDoesNotRecordInProgressAsAReason(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	rec.Assignments = maps.Clone(rec.Assignments)
	b := rec.Assignments["b"]
	b.Serial++
	rec.Assignments["b"] = b
	plan := planner.Diff(rec.Spec, &rec, w.Observed())
	if len(plan.Steps) != 1 || plan.Steps[0].Reason != "in progress" {
		t.Fatalf("steps = %+v, want one that is in progress", plan.Steps)
	}
	if added := planner.UpdateRun(&rec, w.Observed(), plan).AddSteps; len(added) != 1 || added[0].Reason != "" {
		t.Errorf("added steps = %+v, want one without a reason", added)
	}
}

func TestStepsNameTheNewPrimaryAfterAFailover(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, w.Observed()
	rec.Run, rec.Term = run("follow/b:running"), rec.Term+1
	rec.Run.Steps[0].Summary = "connect standby b to primary c"
	if got, want := progressLine(planner.UpdateRun(&rec, obs, planner.Plan{})), "dropped follow/b; finish"; got != want {
		t.Errorf("the standby follows another primary than the step names: got %q, want %q", got, want)
	}
	obs = reconciletest.Observe(t, w, "b idle")
	progress := planner.UpdateRun(&rec, obs, planner.Diff(rec.Spec, w.Record, obs))
	next, err := state.Transition(&rec, state.Command{Progress: &progress})
	if err != nil {
		t.Fatal(err)
	}
	if steps := next.Run.Steps; len(steps) != 1 || steps[0].Summary != "connect standby b to primary a" || steps[0].State != state.StepRunning {
		t.Errorf("steps: %+v", steps)
	}
	if again := planner.UpdateRun(next, obs, planner.Diff(rec.Spec, w.Record, obs)); !again.Empty() {
		t.Errorf("the step is described again: %+v", again)
	}
}

// After a failover, one run first admits the lost node to the sync set, and then removes it.
func TestTheSyncStepNamesTheSetThatItAssigns(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, reconciletest.Observe(t, w, "c unreadable")
	rec.Run = run(state.StepSync.ID("a") + ":done")
	rec.Run.Steps[0].Summary = "make commits wait for any 1 of the standbys b, c"
	progress := planner.UpdateRun(&rec, obs, planner.Diff(rec.Spec, w.Record, obs))
	next, err := state.Transition(&rec, state.Command{Progress: &progress})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := next.Run.Steps[0].Summary, "make commits wait for standby b"; got != want {
		t.Errorf("the step is %q, want %q", got, want)
	}
	if again := planner.UpdateRun(next, obs, planner.Diff(rec.Spec, w.Record, obs)); !again.Empty() {
		t.Errorf("the step is described again: %+v", again)
	}
}
