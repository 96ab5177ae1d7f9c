package minorupgrade_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

// servers returns a converged cluster with nodes such as "a:15.17/15.18", which gives the running and the installed
// release. An underscore stands for a space. The first node is the primary, and a node without a colon is unreachable.
func servers(t *testing.T, text string) (*state.Record, state.Observed) {
	var names []string
	for _, part := range strings.Fields(text) {
		names = append(names, part[:1])
	}
	w := reconciletest.ConvergedWorld(t, strings.Join(names, " "))
	obs := w.Observed()
	for _, part := range strings.Fields(text) {
		name, releases, reachable := strings.Cut(part, ":")
		v := obs.Nodes[name]
		v.Reachable = reachable
		if running, installed, known := strings.Cut(strings.ReplaceAll(releases, "_", " "), "/"); known {
			v.Report.Server.Binaries = &pg.BinaryVersions{Running: running, Installed: installed}
			if running != installed {
				v.Report.Server.Binaries.Replaced = []string{"postgres"}
			}
		}
		obs.Nodes[name] = v
	}
	return w.Record, obs
}

func TestPlanWarnsOfTheInstalledRelease(t *testing.T) {
	const hang, slot, notes = "can hang on WAL that an older minor release wrote", "logical slot cdc stops working", "REINDEX"
	for _, c := range []struct {
		releases, permitted string
		want                []string
	}{
		{releases: "15.17/15.18", want: []string{hang, notes}},
		{releases: "15.18/15.20", want: []string{slot, notes}},
		{releases: "15.18/15.20", permitted: "wal2json", want: []string{notes}},
		{releases: "15.19/15.99", want: []string{notes}},
		{releases: "15.99/15.99"},
	} {
		rec, obs := servers(t, "a:"+c.releases+" b:"+c.releases)
		primary := obs.Nodes["a"]
		primary.Report.Server.LogicalSlots = []pg.Slot{{Name: "cdc", Plugin: "wal2json"}}
		obs.Nodes["a"] = primary
		if c.permitted != "" {
			rec.Assignments["a"].Settings[pg.OutputPluginsSetting] = c.permitted
		}
		text := strings.Join(minorupgrade.PlanOf(rec, obs).Warnings, "\n")
		for _, part := range []string{hang, slot, notes} {
			if want := slices.Contains(c.want, part); strings.Contains(text, part) != want {
				t.Errorf("%s: want %q to be %v in:\n%s", c.releases, part, want, text)
			}
		}
	}
}

func TestPlan(t *testing.T) {
	for _, c := range []struct{ rule, servers, want string }{
		{"no server is outdated", "a:15.18/15.18 b:15.18/15.18", "standbys []"},
		{"standbys come first", "a:15.17/15.18 b:15.17/15.18 c:15.17/15.18", "standbys [b c], then a"},
		{"only outdated servers restart", "a:15.17/15.18 b:15.18/15.18 c:15.17/15.18", "standbys [c], then a"},
		{"the primary is already current", "a:15.18/15.18 b:15.17/15.18", "standbys [b]"},
		{"the release of an unreachable standby is unknown", "a:15.17/15.18 b:15.17/15.18 c", "standbys [b], then a; ramd on node c is unreachable: start it, or remove the node from the spec"},
		{"a single server restarts in place", "a:15.17/15.18", "standbys [], then a in place"},
		{"an unreachable standby prevents a restart in place", "a:15.17/15.18 b", "standbys [], then a; ramd on node b is unreachable: start it, or remove the node from the spec"},
		{"every host must have the same release", "a:15.17/15.18 b:15.17/15.17", "standbys [], then a; different releases of PostgreSQL are installed: 15.17 on b, 15.18 on a; install the same one on every host first"},
		{"distributions may differ", "a:15.17/15.18 b:15.17/15.18_(Debian)", "standbys [b], then a"},
		{"the binaries were removed", "a:15.17/15.18 b:15.17/", "standbys [], then a; the PostgreSQL binaries on node b were removed: reinstall them"},
		{"every ramd must report the installed version", "a:15.17/15.18 b:", "standbys [], then a; node b has not reported its installed release of PostgreSQL: retry in a moment"},
	} {
		u := minorupgrade.PlanOf(servers(t, c.servers))
		got := fmt.Sprintf("standbys %s", u.Standbys)
		if u.Primary != "" {
			got += ", then " + u.Primary
			if u.InPlace {
				got += " in place"
			}
		}
		if diff := cmp.Diff(c.want, strings.Join(append([]string{got}, u.Rejections.Messages()...), "; ")); diff != "" {
			t.Errorf("%s: %s", c.rule, diff)
		}
		if u.Empty() != (got == "standbys []") {
			t.Errorf("%s: empty is %t", c.rule, u.Empty())
		}
	}
}

const outdated = "a:15.17/15.18 b:15.17/15.18 c:15.17/15.18"

func TestStartIsRejected(t *testing.T) {
	rec, obs := servers(t, outdated)
	plan := minorupgrade.PlanOf(rec, obs)
	other := minorupgrade.Plan{Standbys: []string{"a", "c"}, Primary: "b"}
	if _, err := minorupgrade.Start(rec, plan, &other); err == nil || !strings.Contains(err.Error(), "has changed since") {
		t.Errorf("with another confirmed plan: %v", err)
	}
	c := rec.Assignments["c"]
	c.StopReceiver = true
	rec.Assignments["c"] = c
	_, err := minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
	if err == nil || !strings.Contains(err.Error(), "node c has to be restarted, and its replication was stopped") {
		t.Errorf("with a stopped replication: %v", err)
	}
}

// advance records the progress of one plan.
func advance(t *testing.T, rec *state.Record, obs state.Observed) *state.Record {
	progress := planner.UpdateRun(rec, obs, planner.Diff(rec.Spec, rec, obs))
	return reconciletest.Apply(t, rec, state.Command{Progress: &progress})
}

// restartsRequested returns a cluster in which an upgrade has requested the restarts of the standbys.
func restartsRequested(t *testing.T) (*state.Record, state.Observed) {
	rec, obs := servers(t, outdated)
	change, err := minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
	if err != nil {
		t.Fatal(err)
	}
	rec = advance(t, reconciletest.Apply(t, rec, state.Command{Operate: &change}), obs)
	requested := state.Request{Restart: true, RestartFor: rec.LastOperation}
	if diff := cmp.Diff(map[string]state.Request{"b": requested, "c": requested}, rec.Requests); diff != "" {
		t.Fatal(diff)
	}
	return rec, obs
}

func TestUpgradeDoesNotWaitForFailingSQL(t *testing.T) {
	for _, c := range []struct {
		rule   string
		report state.ObjectReport
		begins bool
	}{
		{"SQL that is running is awaited", state.ObjectReport{}, false},
		{"SQL that is retried is not", state.ObjectReport{Problems: []string{"role.app: could not load library"}}, true},
		{"nor is SQL that was refused", state.ObjectReport{Conflicts: []state.ObjectConflict{{Path: "role.app"}}}, true},
	} {
		rec, obs := servers(t, outdated)
		change, err := minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
		if err != nil {
			t.Fatal(err)
		}
		rec = reconciletest.Apply(t, rec, state.Command{Operate: &change})
		c.report.Revision, c.report.Changes = rec.Revision, []state.ObjectChange{{Path: "role.app", SQL: "CREATE ROLE app"}}
		primary := obs.Nodes["a"]
		primary.Report.Objects = &c.report
		obs.Nodes["a"] = primary
		if requests := advance(t, rec, obs).Requests; requests["b"].Restart != c.begins {
			t.Errorf("%s: got the requests %+v", c.rule, requests)
		}
	}
}

func TestUpgradeFailsIfARestartDoesNotHelp(t *testing.T) {
	rec, obs := restartsRequested(t)
	rec.Requests = nil
	op := advance(t, rec, obs).Operations[0]
	if op.Outcome != state.OutcomeFailed || !strings.Contains(op.Message, "on b, c still uses replaced files") {
		t.Errorf("got operation %+v, want a failure that names b and c", op)
	}
}

func TestCancelWithdrawsTheRestarts(t *testing.T) {
	rec, obs := restartsRequested(t)
	change, err := sim.Cancel(minorupgrade.Name)(rec, obs)
	if err != nil {
		t.Fatal(err)
	}
	rec = reconciletest.Apply(t, rec, state.Command{Operate: &change})
	if plan := planner.Diff(rec.Spec, rec, obs); !plan.Empty() || rec.Operations[0].Outcome != state.OutcomeCanceled {
		t.Errorf("%v after %+v", sim.PlanLines(plan), rec.Operations)
	}
}

func TestStandbysRestartBeforeThePrimaryIsReplaced(t *testing.T) {
	for nodes, want := range map[string]string{"a b c": "restart/b restart/c switchover", "a": "restart/a"} {
		w := reconciletest.ConvergedWorld(t, nodes)
		w.InstallRelease()
		w.Rounds(2)
		w.SeenSteps = nil
		err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
		})
		if err := errors.Join(err, w.Converge(200)); err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(w.SeenSteps, func(id string) bool { return !strings.HasPrefix(id, "restart/") && id != "switchover" })
		if strings.Join(got, " ") != want || w.Record.Operations[0].Outcome != state.OutcomeDone {
			t.Errorf("%s: steps %v, %+v", nodes, got, w.Record.Operations)
		}
	}
}

func TestUpgradeWaitsForAMaintenanceWindow(t *testing.T) {
	const window = "; window=0 2 * * * for 2h"
	expedite := func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
		return state.StateChange{Operation: rec.ActiveOperation(minorupgrade.Name).Expedite()}, nil
	}
	for _, c := range []struct {
		rule, nodes string
		// meanwhile runs while the upgrade waits. steps lists the steps that must have begun afterwards. If done is
		// set, the upgrade must have finished by then; otherwise it must still be waiting.
		meanwhile func(w *sim.World) error
		steps     string
		done      bool
	}{
		{"closed", "a b c", func(*sim.World) error { return nil }, "", false},
		{"closed, one server", "a", func(*sim.World) error { return nil }, "", false},
		{"open", "a b c", func(w *sim.World) error { w.SetClock(2 * time.Hour); return nil }, "restart/b restart/c switchover", true},
		{"--now", "a b c", func(w *sim.World) error { return w.Operate(expedite) }, "restart/b restart/c switchover", true},
		{"the switchover still waits after manual restarts", "a b c", func(w *sim.World) error { return w.RequestAction(state.TriggerRestart, "b", "c") }, "restart/b restart/c", false},
	} {
		w := reconciletest.ConvergedWorld(t, c.nodes+window)
		w.InstallRelease()
		w.Rounds(2)
		w.SeenSteps = nil
		err := w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
		})
		w.Rounds(20)
		err = errors.Join(err, c.meanwhile(w))
		w.Rounds(200)
		if err := errors.Join(err, w.Err()); err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(w.SeenSteps, func(id string) bool { return !strings.HasPrefix(id, "restart/") && id != "switchover" })
		done, waits := w.Record.Operations[0].Outcome == state.OutcomeDone, w.Record.Run != nil && w.Record.Run.Window != nil
		if strings.Join(got, " ") != c.steps || done != c.done || waits == c.done {
			t.Errorf("%s: steps %v, done %v, waits %v", c.rule, got, done, waits)
		}
	}
}

func TestCancelWithdrawsConcurrentlyRequestedRestarts(t *testing.T) {
	rec, obs := servers(t, outdated)
	start, err := minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
	if err != nil {
		t.Fatal(err)
	}
	rec = reconciletest.Apply(t, rec, state.Command{Operate: &start})
	cancel, err := sim.Cancel(minorupgrade.Name)(rec, obs)
	if err != nil {
		t.Fatal(err)
	}
	if rec = reconciletest.Apply(t, advance(t, rec, obs), state.Command{Operate: &cancel}); len(rec.Requests) > 0 {
		t.Errorf("requests: %+v", rec.Requests)
	}
}

func TestCancelKeepsTheRestartsOfAnOperator(t *testing.T) {
	rec, obs := restartsRequested(t)
	restart := state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"b"}}
	rec = reconciletest.Apply(t, rec, state.Command{RequestAction: &restart})
	cancel, err := sim.Cancel(minorupgrade.Name)(rec, obs)
	if err != nil {
		t.Fatal(err)
	}
	rec = reconciletest.Apply(t, rec, state.Command{Operate: &cancel})
	if diff := cmp.Diff(map[string]state.Request{"b": {Restart: true}}, rec.Requests); diff != "" {
		t.Error(diff)
	}
}

// The preview of ramctrl upgrade --minor numbers the steps in this order.
func TestRunListsTheRestartsBeforeTheSwitchover(t *testing.T) {
	rec, obs := restartsRequested(t)
	var got []string
	for _, s := range advance(t, rec, obs).Run.Steps {
		got = append(got, fmt.Sprintf("%s added=%t", s.ID, s.Added))
	}
	if diff := cmp.Diff([]string{"restart/b added=false", "restart/c added=false", "switchover added=false"}, got); diff != "" {
		t.Error(diff)
	}
}

func TestPlanWarnsOfABackupFromANodeThatItRestarts(t *testing.T) {
	for node, want := range map[string]bool{"a": true, "b": true, "c": false} {
		rec, obs := servers(t, "a:15.17/15.18 b:15.17/15.18 c:15.18/15.18")
		backingUp := *rec
		job := &state.Job{Kind: state.JobBackup, Node: node}
		backingUp.Operations = []state.Operation{{ID: 7, Kind: state.OperationKind(job.Kind), Job: job}}
		text := strings.Join(minorupgrade.PlanOf(&backingUp, obs).Warnings, "\n")
		if strings.Contains(text, "would be aborted") != want {
			t.Errorf("a backup from node %s: got %q", node, text)
		}
	}
}
