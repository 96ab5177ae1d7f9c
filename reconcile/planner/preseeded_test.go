package planner_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// copies are pre-seeded data directories, each a modified copy of a standby's. The primary is on timeline 3, which
// began at 0/5000000, and has the WAL from 0/6000000 to 0/9000000.
var copies = map[string]struct {
	change   func(*pg.DataDirectory)
	text     string // expected in the step's details if the copy is usable
	unusable string
}{
	"a copy of a standby": {func(*pg.DataDirectory) {}, "32 MB of WAL behind primary a", ""},
	"a base backup without standby.signal": {func(d *pg.DataDirectory) {
		d.ControlState, d.Standby, d.BackupLabel = "in production", false, true
	}, "", ""},
	"a base backup from before ram": {func(d *pg.DataDirectory) { d.Generation, d.BackupLabel = 0, true }, "", ""},
	"a snapshot of the primary": {func(d *pg.DataDirectory) {
		d.ControlState, d.Standby = "in production", false
	}, "compares its WAL with that of node a", ""},
	"a primary that was shut down": {func(d *pg.DataDirectory) {
		d.ControlState, d.Standby = "shut down", false
	}, "compares its WAL with that of node a", ""},
	"from before the last failover": {func(d *pg.DataDirectory) { d.Timeline, d.Checkpoint = 2, 0x4000000 }, "", ""},

	"without ram.json":               {func(d *pg.DataDirectory) { d.Generation = 0 }, "", "neither ram.json nor backup_label"},
	"of another version":             {func(d *pg.DataDirectory) { d.Version = 13 }, "", "created by PostgreSQL 13"},
	"of a later timeline":            {func(d *pg.DataDirectory) { d.Timeline = 9 }, "", "on timeline 9, which is not in the primary's history"},
	"beyond the end of its timeline": {func(d *pg.DataDirectory) { d.Timeline = 2 }, "", "on timeline 2, which the primary left at 0/5000000"},
	"too old":                        {func(d *pg.DataDirectory) { d.NextWAL = 0x3000000 }, "", "a has removed the WAL from 0/3000000 to 0/6000000"},
}

func copied(t *testing.T, like pg.DataDirectory, name string) pg.DataDirectory {
	t.Helper()
	like.Copied, like.Timeline, like.Checkpoint, like.NextWAL = true, 3, 0x7000000, 0x7000000
	like.ControlState, like.Standby, like.BackupLabel = "in archive recovery", true, false
	copies[name].change(&like)
	return like
}

func withOldPrimary(obs state.Observed) state.Observed {
	a := obs.Nodes["a"]
	a.Report.Server.Timeline, a.Report.Server.SwitchPoint = 3, 0x5000000
	a.Report.Server.OldestWAL, a.Report.Server.LSN = 0x6000000, 0x9000000
	obs.Nodes["a"] = a
	return obs
}

func stepOf(p planner.Plan, id string) (found planner.Step, is bool) {
	i := slices.IndexFunc(p.Steps, func(s planner.Step) bool { return s.ID == id })
	if i < 0 {
		return found, false
	}
	return p.Steps[i], true
}

func TestPreseededDataOnANewNode(t *testing.T) {
	c := addNode(t)
	like := c.world.Observed().Nodes["b"].Report.Data
	for name, test := range copies {
		t.Run(name, func(t *testing.T) {
			obs := withOldPrimary(c.world.Observed())
			obs.Nodes["d"] = state.NodeView{Reported: true, Reachable: true, Report: state.Report{
				Node: "d", Data: copied(t, like, name), Server: pg.Server{State: pg.ServerStopped},
			}}
			p := planner.Diff(c.rec.Spec, c.rec, obs)
			step, used := stepOf(p, "start/d")
			if _, cloned := stepOf(p, "clone/d"); cloned || used != (test.unusable == "") {
				t.Fatalf("steps %q", stepsOf(p))
			}
			if used && !strings.Contains(strings.Join(step.Details, "\n"), test.text) {
				t.Errorf("details %q", step.Details)
			}
			if !used && !(blocks(p, test.unusable) && blocks(p, "move it away, and run ramctrl apply")) {
				t.Errorf("blocked: %v", p.Blocked)
			}
		})
	}
}

// A standby's data directory was replaced while ramd was stopped.
func TestPreseededDataOnAnExistingNode(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for name, test := range copies {
		t.Run(name, func(t *testing.T) {
			obs := withOldPrimary(w.Observed())
			b := obs.Nodes["b"]
			b.Report.Data = copied(t, b.Report.Data, name)
			b.Report.Server = pg.Server{State: pg.ServerStopped}
			obs.Nodes["b"] = b
			p := planner.Diff(w.Record.Spec, w.Record, obs)
			if want := map[bool]string{true: "start/b", false: "clone/b"}[test.unusable == ""]; !slices.ContainsFunc(p.Steps, func(s planner.Step) bool {
				return s.ID == want && strings.Contains(s.Reason, test.unusable)
			}) {
				t.Errorf("steps %+v", p.Steps)
			}
		})
	}
}

// PostgreSQL was started manually on the pre-seeded directory. The agent stops it when it receives a new assignment.
func TestPreseededDataIsDetectedWhileAServerRuns(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for guarded, want := range map[bool]bool{false: true, true: false} {
		obs := withOldPrimary(w.Observed())
		b := obs.Nodes["b"]
		b.Report.Data, b.Report.Server.Guarded = copied(t, b.Report.Data, "too old"), guarded
		obs.Nodes["b"] = b
		if _, cloned := stepOf(planner.Diff(w.Record.Spec, w.Record, obs), "clone/b"); cloned != want {
			t.Errorf("guarded by ramd %t: cloned %t", guarded, cloned)
		}
	}
}

func TestDivergedPreseededDataIsNotReplaced(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := withOldPrimary(w.Observed())
	b := obs.Nodes["b"]
	b.Report.Data, b.Report.Server = copied(t, b.Report.Data, "a snapshot of the primary"), pg.Server{State: pg.ServerStopped}
	b.Report.Problem = &state.Problem{Text: "it has writes", Impossible: true}
	obs.Nodes["b"] = b
	p := planner.Diff(w.Record.Spec, w.Record, obs)
	if _, cloned := stepOf(p, "clone/b"); cloned || !slices.ContainsFunc(p.Blocked, func(o planner.Blocker) bool {
		return strings.Contains(o.Reason, "it has writes") && strings.Contains(o.Reason, "ramctrl nodes reinit b")
	}) {
		t.Errorf("steps %+v, blocked %+v", p.Steps, p.Blocked)
	}
	rec := reconciletest.Apply(t, w.Record, state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerReinit, Nodes: []string{"b"}}})
	if _, cloned := stepOf(planner.Diff(rec.Spec, rec, obs), "clone/b"); !cloned {
		t.Error("the directory is not replaced at an operator's request")
	}
}

// The copy lacked WAL when the node was added. An operator has since restored that WAL from an archive.
func TestPreseededDataIsUsedAsSoonAsPossible(t *testing.T) {
	c := addNode(t)
	c.rec.AwaitingApply = []string{"d"}
	data := c.world.Observed().Nodes["b"].Report.Data
	data.Copied = true
	if p := c.plan(data); stepsOf(p) != "start/d" || len(p.Blocked) > 0 {
		t.Errorf("steps %q, blocked %v", stepsOf(p), p.Blocked)
	}
}

func TestTheArchiveMayHaveWALThatAStandbyLacks(t *testing.T) {
	c := addNode(t)
	with := *c.spec
	with.Repositories = []spec.Repository{spec.NewRepository("main")}
	with.Archive = &spec.Archive{Repository: "main"}
	obs := withOldPrimary(c.world.Observed())
	obs.Nodes["d"] = state.NodeView{Reported: true, Reachable: true, Report: state.Report{
		Node: "d", Data: copied(t, obs.Nodes["b"].Report.Data, "too old"), Server: pg.Server{State: pg.ServerStopped},
	}}
	step, used := stepOf(planner.Diff(&with, c.rec, obs), "start/d")
	if !used || !strings.Contains(strings.Join(step.Details, "\n"), "which the standby fetches from repository main") {
		t.Errorf("got step %+v, want a start that fetches WAL from the repository", step)
	}
}
