package planner_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// Node c has just been cloned or upgraded. It streams, but a commit does not count on it yet.
func TestAStandbyRestartsOnlyWhenAnotherCanConfirmCommits(t *testing.T) {
	const waits = "standby c to catch up and confirm commits"
	for _, rule := range []struct {
		name, spec string
		members    []string
		senderOfC  string
		want       string
	}{
		{"c is not in the sync set yet", "a b c", []string{"b"}, "streaming", waits},
		{"c is catching up", "a b c", []string{"b", "c"}, "catchup", waits},
		{"c confirms commits", "a b c", []string{"b", "c"}, "streaming", ""},
		{"another standby confirms commits", "a b c d", []string{"b", "d"}, "catchup", ""},
		{"commits do not wait for b", "a b c", []string{"c"}, "catchup", ""},
		{"c can never confirm commits", "a b c(priority=0)", []string{"b"}, "streaming", ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.spec)
			request := &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"b"}}
			rec, obs := reconciletest.Apply(t, w.Record, state.Command{RequestAction: request}), w.Observed()
			rec.Sync = state.SyncState{Current: state.SyncSet{K: 1, Members: rule.members}}
			senders := obs.Nodes["a"].Report.Server.Senders
			isC := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName("c") }
			senders[slices.IndexFunc(senders, isC)].State = rule.senderOfC

			s, _ := stepOf(planner.Diff(rec.Spec, rec, obs), "restart/b")
			if s.WaitingFor != rule.want || (s.Change() != nil) != (rule.want == "") {
				t.Errorf("the restart waits for %q, want %q: %+v", s.WaitingFor, rule.want, s)
			}
		})
	}
}

func TestOnlyTheRestartForASlotCopyWaitsForABackup(t *testing.T) {
	pending := func(_ *state.Record, r *state.Report) {
		r.Server.PendingRestart, r.StartedSerial = []string{"shared_buffers"}, 0
	}
	slotCopy := func(rec *state.Record, r *state.Report) {
		a := rec.Assignments[r.Node]
		a.ProtectedSlots, r.SlotCopies.Loadable = []pg.SlotDefinition{{Name: "changes"}}, []string{"changes"}
		rec.Assignments[r.Node] = a
	}
	requested := func(rec *state.Record, r *state.Report) {
		request := &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{r.Node}}
		*rec = *reconciletest.Apply(t, rec, state.Command{RequestAction: request})
	}
	for _, rule := range []struct {
		name  string
		cause func(*state.Record, *state.Report) // of a restart of each standby
		job   state.Job
		want  string // the restart that comes first
		warns bool
	}{
		{"settings, a backup from b", pending, state.Job{Kind: state.JobBackup, Node: "b"}, "restart/b", true},
		{"settings, a backup from c", pending, state.Job{Kind: state.JobBackup, Node: "c"}, "restart/b", true},
		{"settings, a backup from the primary", pending, state.Job{Kind: state.JobBackup, Node: "a"}, "restart/b", false},
		{"settings, a verification on b", pending, state.Job{Kind: state.JobVerify, Node: "b"}, "restart/b", false},
		{"slot copies, a backup from b", slotCopy, state.Job{Kind: state.JobBackup, Node: "b"}, "restart/c", false},
		{"an operator's request, a backup from b", requested, state.Job{Kind: state.JobBackup, Node: "b"}, "restart/b", true},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec, obs := w.Record, w.Observed()
			for _, node := range []string{"b", "c"} {
				view := obs.Nodes[node]
				rule.cause(rec, &view.Report)
				obs.Nodes[node] = view
			}
			rec.Operations = append(rec.Operations, state.Operation{
				ID: 99, Kind: state.OperationKind(rule.job.Kind), Phase: state.JobPhases[rule.job.Kind], Job: &rule.job,
			})
			p, got := planner.Diff(rec.Spec, rec, obs), ""
			for _, s := range p.Steps {
				if s.Kind == state.StepRestart && s.Change() != nil && !slices.Contains(s.After, "restart/b") {
					got += s.ID
				}
			}
			if got != rule.want {
				t.Errorf("the first restart is %q, want %q: %+v", got, rule.want, p.Steps)
			}
			if s, _ := stepOf(p, "restart/b"); got != s.ID && !strings.Contains(s.WaitingFor, "operation 99 (backup) to end") {
				t.Errorf("the restart of b waits for %q", s.WaitingFor)
			}
			if warns := strings.Contains(strings.Join(p.Warnings, "\n"), "aborts operation 99 (backup)"); warns != rule.warns {
				t.Errorf("the warnings are %q", p.Warnings)
			}
			for _, node := range []string{"a", "b", "c"} {
				s, _ := stepOf(p, "restart/"+node)
				begins := s.ID == rule.want && len(s.After) == 0 // slotCopy also causes a reload, which comes first
				if got := p.Postpones(state.Job{Kind: state.JobBackup, Node: node}); got != begins {
					t.Errorf("Postpones = %t for a backup from %s, whose restart is %+v", got, node, s)
				}
			}
		})
	}
}

func TestAStandbyRestartWaitsForTheWALWitness(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b w(wal)")
	request := &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"b"}}
	rec, obs := reconciletest.Apply(t, w.Record, state.Command{RequestAction: request}), w.Observed()
	for reachable, want := range map[bool]string{true: "", false: "witness w to confirm commits"} {
		witness := obs.Nodes["w"]
		witness.Reachable = reachable
		obs.Nodes["w"] = witness
		if s, found := stepOf(planner.Diff(rec.Spec, rec, obs), "restart/b"); !found || s.WaitingFor != want {
			t.Errorf("the restart waits for %q, want %q", s.WaitingFor, want)
		}
	}
}

func TestARestartThatWaitsForACloneAlsoWaitsForTheSyncSet(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	if err := w.Accept(reconciletest.MustSpec(t, "a b c")); err != nil {
		t.Fatal(err)
	}
	for w.Record.Assignments["c"].Role() == "" {
		w.Rounds(1)
	}
	if err := w.RequestAction(state.TriggerRestart, "b"); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		rec := w.Record
		ready := planner.ReadySteps(planner.Diff(rec.Spec, rec, w.Observed()))
		restarts := slices.ContainsFunc(ready, func(s planner.Step) bool { return s.ID == "restart/b" })
		if set := rec.Sync.Target(); restarts && !slices.Contains(set.Members, "c") {
			t.Fatalf("b restarts while the sync set is %+v", set)
		}
		if rec.Assignments["b"].Restart != 0 {
			return
		}
		w.Rounds(1)
	}
	t.Error("b is never restarted")
}

func TestMovingAllStandbysAlwaysLeavesOneRunning(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	if err := w.Accept(reconciletest.MustSpec(t, "a b(dir=/new) c(dir=/new); shared_buffers=1GB")); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		w.Rounds(1)
		if nodes := w.Observed().Nodes; !nodes["b"].Running() && !nodes["c"].Running() {
			t.Fatal("both standbys are down")
		}
	}
	if plan := planner.Diff(w.Record.Spec, w.Record, w.Observed()); !plan.Empty() {
		t.Errorf("remaining steps: %+v", plan.Steps)
	}
}

// Both standbys have written the higher max_connections to their files. Node c is stopped, so it will start with it.
func TestThePrimaryIsRaisedOnlyIfAStandbyThatDoesNotRespondIsStopped(t *testing.T) {
	for server, want := range map[pg.ServerState]bool{
		pg.ServerStopped: true, pg.ServerStopping: true,
		pg.ServerStarting: false, pg.ServerUnresponsive: false, pg.ServerUnknown: false,
	} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		if err := w.Accept(reconciletest.MustSpec(t, "a b c; max_connections=300")); err != nil {
			t.Fatal(err)
		}
		w.Rounds(1)
		rec, obs := w.Record, w.Observed()
		for name, reported := range map[string]pg.ServerState{"b": server, "c": pg.ServerStopped} {
			view, serial := obs.Nodes[name], rec.Assignments[name].Serial
			view.Report.Server = pg.Server{State: reported}
			view.Report.Serial, view.Report.WrittenSerial = serial, serial
			obs.Nodes[name] = view
		}

		s, _ := stepOf(planner.Diff(rec.Spec, rec, obs), "configure/a")
		if got := s.Change() != nil; got != want {
			t.Errorf("b is %s: the primary is configured: %t, want %t: %+v", server, got, want, s)
		}
	}
}

func TestASyncSetWaitsForALaggingStandby(t *testing.T) {
	for _, rule := range []struct {
		name, before, after string
		waits               bool
	}{
		{"if the other standby is removed", "a b c", "a c(id=3)", true},
		{"if the other standby no longer confirms commits", "a b c", "a b(priority=0) c", true},
		{"not if a third one keeps up", "a b c d", "a b(priority=0) c d", false},
		{"not if the spec requires more copies", "a b c", "a b c; k=2", false},
		{"unless it prefers availability", "a b c", "a b c; k=2; on_standby_loss=degrade", true},
	} {
		w := reconciletest.ConvergedWorld(t, rule.before)
		plan := planner.Diff(reconciletest.MustSpec(t, rule.after), w.Record, reconciletest.Observe(t, w, "c lags 9s"))
		s, _ := stepOf(plan, "sync/a")
		if waits := s.WaitingFor == state.StandbyToCatchUp("c"); waits != rule.waits || waits == (s.Change() != nil) {
			t.Errorf("%s: %+v", rule.name, s)
		}
	}
}

func TestALaggingStandbyDoesNotKeepOthersOutOfADegradedSyncSet(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; k=2; on_standby_loss=degrade")
	degraded := *w.Record
	degraded.Sync = state.SyncState{}
	s, _ := stepOf(planner.Diff(degraded.Spec, &degraded, reconciletest.Observe(t, w, "c lags 9s")), "sync/a")
	want := state.SyncSet{K: 1, Members: []string{"b"}}
	if s.Change() == nil || !state.EqualSyncSets(*s.Change().Sync, want) {
		t.Errorf("got %+v, want a change to %+v", s, want)
	}
}

// Node b has been restarted with the new settings, but no standby streams.
func TestARestartedStandbyNeedNotStreamFromAPrimaryThatLacksItsAddress(t *testing.T) {
	for _, lacksAddress := range []bool{false, true} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		if err := w.Accept(reconciletest.MustSpec(t, "a b c; shared_buffers=1GB")); err != nil {
			t.Fatal(err)
		}
		for w.Record.Assignments["b"].Restart == 0 {
			w.Rounds(1)
		}
		rec := w.Record // its run shows the restart of b as running
		for !w.Observed().Nodes["b"].Report.StartedFor(rec.Assignments["b"]) {
			w.Rounds(1)
		}
		obs := w.Observed()
		for _, name := range []string{"b", "c"} {
			standby := obs.Nodes[name]
			standby.Report.Server.Receiver = nil
			obs.Nodes[name] = standby
		}
		if lacksAddress {
			primary := obs.Nodes["a"]
			primary.Report.Unbound = []state.UnboundAddress{{Address: rec.Spec.Nodes[0].Host}}
			obs.Nodes["a"] = primary
		}

		plan := planner.Diff(rec.Spec, rec, obs)
		if _, inProgress := stepOf(plan, "restart/b"); inProgress == lacksAddress {
			t.Errorf("the primary lacks its address: %t, but the restart of b is in progress: %t", lacksAddress, inProgress)
		}
		if next, _ := stepOf(plan, "restart/c"); (next.Change() != nil) != lacksAddress {
			t.Errorf("the primary lacks its address: %t, but the restart of c is %+v", lacksAddress, next)
		}
	}
}

func TestARolloutWaitsUntilTheRestartedServerServes(t *testing.T) {
	fails := &state.Unproven{Error: "node a cannot connect to it"}
	for _, c := range []struct {
		rule       string
		report     state.Report
		superseded bool
		// next is whether c restarts now, and blocked whether the plan has a blocker.
		next, blocked bool
	}{
		{rule: "it serves", next: true},
		{rule: "it is being checked", report: state.Report{HealthFacts: state.HealthFacts{Unproven: &state.Unproven{}}}},
		{rule: "it rejects connections", report: state.Report{
			HealthFacts: state.HealthFacts{Unproven: fails},
		}, blocked: true},
		{rule: "it lacks an address", report: state.Report{
			HealthFacts: state.HealthFacts{Unbound: []state.UnboundAddress{{Address: "10.1.1.1"}}},
		}, blocked: true},
		{rule: "another run has begun", report: state.Report{
			HealthFacts: state.HealthFacts{Unproven: fails},
		}, superseded: true, blocked: true},
	} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		if err := w.Accept(reconciletest.MustSpec(t, "a b c; shared_buffers=1GB")); err != nil {
			t.Fatal(err)
		}
		restartsNow := func(p planner.Plan, node string) bool {
			return slices.ContainsFunc(planner.ReadySteps(p), func(s planner.Step) bool { return s.ID == "restart/"+node })
		}
		for w.Record.Assignments["b"].Restart == 0 {
			w.Rounds(1)
		}
		rec := *w.Record // its run shows the restart of b as running
		if c.superseded {
			rec.Run = nil
		}
		obs := w.Observed()
		w.Rounds(50)
		b := w.Observed().Nodes["b"]
		b.Report.Unproven = c.report.Unproven
		b.Report.Unbound = c.report.Unbound
		obs.Nodes["b"] = b

		plan := planner.Diff(rec.Spec, &rec, obs)
		if restartsNow(plan, "c") != c.next || restartsNow(plan, "a") || (len(plan.Blocked) > 0) != c.blocked {
			t.Errorf("%s: the plan is %+v", c.rule, plan)
		}
		if done := slices.Contains(planner.UpdateRun(&rec, obs, plan).Done, "restart/b"); done != c.next {
			t.Errorf("%s: the restart of b is done: %t", c.rule, done)
		}
	}
}

func TestThePrimaryDoesNotRestartFirstWhileAStandbyDoesNotServe(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; max_connections=200")
	if err := w.Accept(reconciletest.MustSpec(t, "a b c; max_connections=100")); err != nil {
		t.Fatal(err)
	}
	restartsPrimary := func(obs state.Observed) bool {
		steps := planner.ReadySteps(planner.Diff(w.Record.Spec, w.Record, obs))
		return slices.ContainsFunc(steps, func(s planner.Step) bool { return s.ID == "restart/a" })
	}
	before := w.Record
	for w.Record.Assignments["a"].Restart == 0 {
		before = w.Record
		w.Rounds(1)
	}
	obs := w.Observed()
	w.Record = before
	if !restartsPrimary(obs) {
		t.Fatal("the primary is not about to restart")
	}
	b := obs.Nodes["b"]
	b.Report.Unproven = &state.Unproven{Error: "node a cannot connect to it"}
	obs.Nodes["b"] = b
	if restartsPrimary(obs) {
		t.Error("the primary restarts with the settings that have broken node b")
	}
}
