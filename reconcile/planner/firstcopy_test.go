package planner_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// grownCluster is a converged cluster of three nodes to which a fourth node, d, has just been added.
type grownCluster struct {
	*testing.T
	world *sim.World
	rec   *state.Record
	spec  *spec.Cluster
}

func addNode(t *testing.T) *grownCluster {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	c := &grownCluster{T: t, world: w, rec: w.Record, spec: reconciletest.MustSpec(t, "a b c d")}
	c.accept()
	d, _ := c.spec.Node("d")
	c.rec = reconciletest.Apply(t, c.rec, state.Command{AddMember: &state.AddMember{Member: state.Member{
		Name: "d", Incarnation: "1", Host: d.Host, APIPort: d.Ports.API, RaftPort: d.Ports.Raft,
	}, Format: state.RecordFormat}})
	return c
}

func (c *grownCluster) accept() {
	c.Helper()
	c.rec = reconciletest.Apply(c.T, c.rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: c.spec, Base: c.rec.Revision}})
}

// plan returns the plan for the given content of d's data directory.
func (c *grownCluster) plan(data pg.DataDirectory) planner.Plan {
	obs := c.world.Observed()
	obs.Nodes["d"] = state.NodeView{Reported: true, Reachable: true, Report: state.Report{Node: "d", Data: data}}
	return planner.Diff(c.rec.Spec, c.rec, obs)
}

// stepsOf returns the IDs of the steps that provide d's data.
func stepsOf(p planner.Plan) string {
	var ids []string
	for _, s := range p.Steps {
		if s.ID == "clone/d" || s.ID == "start/d" {
			ids = append(ids, s.ID)
		}
	}
	return strings.Join(ids, " ")
}

func blocks(p planner.Plan, text string) bool {
	return slices.ContainsFunc(p.Blocked, func(o planner.Blocker) bool { return o.Node == "d" && strings.Contains(o.Reason, text) })
}

// Only the version of such a directory can be read.
func TestDataOfAnotherMajorVersionIsReportedByItsVersion(t *testing.T) {
	p := addNode(t).plan(pg.DataDirectory{State: pg.DirCluster, Version: 14})
	if got := stepsOf(p); got != "" || !blocks(p, "was created by PostgreSQL 14") {
		t.Errorf("steps %q, blocked %v", got, p.Blocked)
	}
}

func TestAnOccupiedDirectoryGetsNoDataUntilTheNextApply(t *testing.T) {
	c := addNode(t)
	free := pg.DataDirectory{State: pg.DirAbsent}
	if got := stepsOf(c.plan(free)); got != "clone/d" {
		t.Fatalf("steps with an empty directory: %q", got)
	}
	occupied := c.plan(pg.DataDirectory{State: pg.DirCluster, SystemID: 99})
	if got := stepsOf(occupied); got != "" || !blocks(occupied, "already holds a PostgreSQL cluster") {
		t.Errorf("steps %q, blocked %v", got, occupied.Blocked)
	}
	obs := c.world.Observed()
	obs.Now = c.rec.History[len(c.rec.History)-1].At.Add(time.Second)
	if early := planner.UpdateRun(c.rec, obs, occupied); len(early.AwaitApply) > 0 {
		t.Error("a report from just after the apply counts, although it may predate the operator's cleanup")
	}
	obs.Now = obs.Now.Add(time.Minute)
	progress := planner.UpdateRun(c.rec, obs, occupied)
	c.rec = reconciletest.Apply(t, c.rec, state.Command{Progress: &progress})
	if again := planner.UpdateRun(c.rec, obs, occupied); len(again.AwaitApply) > 0 {
		t.Errorf("the wait is recorded twice: %v", again)
	}
	freed := c.plan(free)
	if got := stepsOf(freed); got != "" || !blocks(freed, "run ramctrl apply") {
		t.Errorf("steps %q with an empty directory, blocked %v", got, freed.Blocked)
	}
	c.accept()
	if got := stepsOf(c.plan(free)); got != "clone/d" {
		t.Errorf("steps after the next apply: %q", got)
	}
}

func TestOnlyNewHostProblemsRejectASpec(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c w(witness)")
	missing := state.HostFinding{Object: "repository main", Attributes: []string{"encryption.key_file"}, Text: "the key file is missing"}
	obs := w.Observed()
	obs.HostChecks = map[string]state.HostCheck{"a": {Findings: []state.HostFinding{missing}}, "c": {Findings: []state.HostFinding{missing}}, "w": {Findings: []state.HostFinding{missing}}}
	with := *w.Record.Spec
	with.Repositories = []spec.Repository{spec.NewRepository("main")}
	with.Repositories[0].URL = "file:///srv/backups"
	p := planner.Diff(&with, w.Record, obs)
	if !p.Rejected() || len(p.Blocked) != 1 || p.Blocked[0].Reason != "nodes a, c, w: the key file is missing" || len(p.Steps) > 0 {
		t.Errorf("a new repository: %+v", p)
	}
	rec := reconciletest.Apply(t, w.Record, state.Command{AcceptSpec: &state.AcceptSpec{Spec: &with, Base: w.Record.Revision}})
	later := with
	later.Postgres.Parameters = map[string]string{"work_mem": "5MB"}
	p = planner.Diff(&later, rec, obs)
	if p.Rejected() || !slices.Contains(p.Warnings, "nodes a, c, w: the key file is missing") {
		t.Errorf("an unrelated change: rejected %t, warnings %v", p.Rejected(), p.Warnings)
	}
}

func TestTheLocaleCannotChangeOnceThereIsData(t *testing.T) {
	for _, test := range []struct {
		was, is           string
		hasData, rejected bool
	}{
		{"", "en_US.UTF-8", true, true},
		{"en_US.UTF-8", "", true, true},
		{"en_US.UTF-8", "sv_SE.UTF-8", true, true},
		{"en_US.UTF-8", "en_US.utf8", true, false},
		{"", "C.UTF-8", true, false},
		{"en_US.UTF-8", "sv_SE.UTF-8", false, false},
	} {
		rec := *reconciletest.ConvergedWorld(t, "a b c").Record
		before, desired := *rec.Spec, *rec.Spec
		before.Postgres.Locale, desired.Postgres.Locale = test.was, test.is
		rec.Spec = &before
		if !test.hasData {
			rec.SystemID = 0
		}
		if got := planner.Rejections(&rec, &desired); (len(got) > 0) != test.rejected {
			t.Errorf("%+v: got the rejections %+v", test, got)
		}
	}
}

func TestHostAndDataDirectoryMayChange(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	desired := *rec.Spec
	desired.Nodes = slices.Clone(desired.Nodes)
	desired.Nodes[1].Host, desired.Nodes[2].DataDir = "10.9.9.9", "/elsewhere"
	if got := planner.Rejections(rec, &desired); len(got) > 0 {
		t.Errorf("got rejections %+v, want none", got)
	}
}

func TestMismatchedEncryptionKeysRejectSpec(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	with := *w.Record.Spec
	with.Repositories = []spec.Repository{spec.NewRepository("main")}
	with.Repositories[0].URL = "file:///srv/backups"
	with.Repositories[0].Encryption = &spec.Encryption{KeyFile: "/etc/ram/backup.key"}
	for _, test := range []struct{ a, b, c, rejection string }{
		{"1", "1", "1", ""},
		{"1", "2", "1", "nodes a, c: repository main: /etc/ram/backup.key lacks the key with which node b encrypts: copy the same file to all nodes"},
		{"2 1", "1 2", "2 1", ""}, // during a key rotation, the files contain both keys
		{"2 1", "1", "2 1", "node b: repository main: /etc/ram/backup.key lacks the key with which node a encrypts: copy the same file to all nodes"},
	} {
		obs := w.Observed()
		obs.HostChecks = map[string]state.HostCheck{}
		for node, keys := range map[string]string{"a": test.a, "b": test.b, "c": test.c} {
			obs.HostChecks[node] = state.HostCheck{Keys: map[string][]string{"main": strings.Fields(keys)}}
		}
		p := planner.Diff(&with, w.Record, obs)
		if p.Rejected() != (test.rejection != "") || p.Rejected() && p.Blocked[0].Reason != test.rejection {
			t.Errorf("case %+v: got blockers %+v", test, p.Blocked)
		}
	}
}
