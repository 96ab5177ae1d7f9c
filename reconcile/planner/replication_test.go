package planner_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAStandbyWhoseReplicationIsStoppedIsLeftAlone(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, err := state.Transition(w.Record, state.Command{At: time.Unix(1, 0), By: "ann", SetReplication: &state.SetReplication{Node: "c", Stopped: true}})
	if err != nil {
		t.Fatal(err)
	}
	var assigned *state.Assignment
	var sync *state.SyncSet
	observe := func(rec *state.Record, seen string) (steps []string) {
		assigned, sync = nil, nil
		plan := planner.Diff(rec.Spec, rec, reconciletest.Observe(t, w, seen))
		for _, s := range planner.ReadySteps(plan) {
			for _, a := range s.Change().Assignments {
				if a.Node == "c" {
					assigned = &a
				}
			}
			if s.Change().Sync != nil {
				sync = s.Change().Sync
			}
		}
		for _, s := range plan.Steps {
			steps = append(steps, s.ID)
		}
		return steps
	}
	observe(rec, "")
	if assigned == nil || !assigned.StopReceiver || assigned.Upstream() == nil {
		t.Fatalf("c is assigned %+v", assigned)
	}
	stopped := *rec
	stopped.Assignments = map[string]state.Assignment{"a": rec.Assignments["a"], "b": rec.Assignments["b"], "c": rec.Assignments["c"]}
	a := stopped.Assignments["c"]
	a.StopReceiver = true
	stopped.Assignments["c"] = a
	for _, step := range observe(&stopped, "c idle") {
		if strings.HasSuffix(step, "/c") {
			t.Errorf("step %s is planned although c matches its assignment", step)
		}
	}
	if sync == nil || len(sync.Members) != 1 || sync.Members[0] != "b" {
		t.Errorf("commits wait for %+v", sync)
	}
	again, err := state.Transition(&stopped, state.Command{SetReplication: &state.SetReplication{Node: "c"}})
	if err != nil {
		t.Fatal(err)
	}
	if observe(again, "c idle"); assigned == nil || assigned.StopReceiver {
		t.Errorf("after replication is restarted, c is assigned %+v", assigned)
	}
	if _, err := state.Transition(rec, state.Command{SetReplication: &state.SetReplication{Node: "a", Stopped: true}}); err == nil {
		t.Error("the primary's replication is stopped")
	}
}

func TestNoSyncStepIsPlannedWhenTheOnlyStandbyIsStopped(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b; on_standby_loss=degrade")
	stopped, err := state.Transition(w.Record, state.Command{SetReplication: &state.SetReplication{Node: "b", Stopped: true}})
	if err != nil {
		t.Fatal(err)
	}
	rec := *stopped
	rec.Sync = state.SyncState{}
	for _, s := range planner.Diff(rec.Spec, &rec, reconciletest.Observe(t, w, "b idle")).Steps {
		if s.Kind == state.StepSync {
			t.Errorf("the plan is to %s, and waits for %s", s.Summary, s.WaitingFor)
		}
	}
}

func TestWhenReplicationMayBeStopped(t *testing.T) {
	for _, c := range []struct{ spec, seen, node, want string }{
		{"a b c", "", "c", ""},
		{"a b c", "", "a", "is the primary"},
		{"a b c w(witness)", "", "w", "is a witness"},
		{"a b c", "b idle", "c", "commits would wait forever"},
		{"a b", "", "b", "commits would wait forever"},
		{"a b; on_standby_loss=degrade", "", "b", ""},
		{"a b; async", "", "b", ""},
		{"a b c; k=2", "", "c", "commits would wait forever"},
	} {
		w := reconciletest.ConvergedWorld(t, c.spec)
		got := planner.StopReplicationBlocker(w.Record, reconciletest.Observe(t, w, c.seen), c.node)
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s in %s, %s: %q, want %q", c.node, c.spec, c.seen, got, c.want)
		}
	}
}

// A script may stop replication to two standbys before the first one has reported.
func TestAStandbyThatIsAboutToStopIsNotCounted(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, err := state.Transition(w.Record, state.Command{At: time.Unix(1, 0), By: "ann", SetReplication: &state.SetReplication{Node: "b", Stopped: true}})
	if err != nil {
		t.Fatal(err)
	}
	if got := planner.StopReplicationBlocker(rec, reconciletest.Observe(t, w, ""), "c"); !strings.Contains(got, "commits would wait forever") {
		t.Errorf("replication to c can be stopped immediately after replication to b: %q", got)
	}
}

func TestStepsNameStoppedReplicationAsBlocker(t *testing.T) {
	const want = `replication to node c, which an operator has stopped: ramctrl nodes replication start c starts it again`
	w := reconciletest.ConvergedWorld(t, "a b c")
	stopped, err := state.Transition(w.Record, state.Command{At: time.Unix(1, 0), By: "ann", SetReplication: &state.SetReplication{Node: "c", Stopped: true}})
	if err != nil {
		t.Fatal(err)
	}
	a := stopped.Assignments["c"]
	a.StopReceiver = true
	a.Settings = maps.Clone(a.Settings)
	a.Settings["max_connections"] = "300"
	stopped.Assignments = maps.Clone(stopped.Assignments)
	stopped.Assignments["c"] = a

	t.Run("new passwords", func(t *testing.T) {
		rec, obs := *stopped, reconciletest.Observe(t, w, "c idle")
		rec.Rotation = state.Rotation{Version: 5, Previous: &state.Secrets{AdminToken: "x"}}
		rec.Operations = []state.Operation{{ID: 1, Kind: secrets.Name, Phase: secrets.Kind.Phases[1]}}
		for name, v := range obs.Nodes {
			if v.Report.SecretsVersion = 5; name == "c" {
				v.Report.SecretsVersion = 4
			}
			obs.Nodes[name] = v
		}
		checkWaits(t, planner.Diff(rec.Spec, &rec, obs), "secrets/forget", want)
	})
	t.Run("a lower setting", func(t *testing.T) {
		obs := reconciletest.Observe(t, w, "c idle")
		c := obs.Nodes["c"]
		c.Report.Data.StandbyMinimum.MaxConnections = 300
		obs.Nodes["c"] = c
		checkWaits(t, planner.Diff(stopped.Spec, stopped, obs), "configure/c", want)
	})
	t.Run("a backup", func(t *testing.T) {
		if _, _, err := backups.SourceNode(stopped, reconciletest.Observe(t, w, "c idle"), "c"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want one that names the stopped replication", err)
		}
	})
	t.Run("a switchover", func(t *testing.T) {
		p := dryrun.PreviewOf(stopped, reconciletest.Observe(t, w, "c idle"), state.KindSwitchover, "c", failover.Consent{})
		if !strings.Contains(strings.Join(p.Rejections.Messages(), "\n"), state.ReplicationStopped) {
			t.Errorf("got rejections %q, want one that names the stopped replication", p.Rejections)
		}
	})
}

func checkWaits(t *testing.T, plan planner.Plan, step, want string) {
	t.Helper()
	for _, s := range plan.Steps {
		if s.ID == step {
			if s.WaitingFor != want {
				t.Errorf("step %s waits for %q", step, s.WaitingFor)
			}
			return
		}
	}
	t.Errorf("step %s is not in the plan: %+v", step, plan.Steps)
}
