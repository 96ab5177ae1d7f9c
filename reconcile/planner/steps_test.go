package planner_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestAPrimaryThatIsNoLongerInTheSpecIsNotRetired(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := *w.Record
	next := *rec.Spec
	next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n spec.Node) bool { return n.Name == "a" })
	rec.Spec = &next
	plan := planner.Diff(rec.Spec, &rec, reconciletest.Observe(t, w, "c absent"))
	if len(plan.Blocked) != 1 || !strings.Contains(plan.Blocked[0].Reason, "node a is no longer in the spec") {
		t.Errorf("got blockers %+v, want one about node a", plan.Blocked)
	}
	if !slices.ContainsFunc(plan.Steps, func(s planner.Step) bool { return s.ID == "clone/c" }) {
		t.Errorf("the lost standby is not re-cloned: %+v", plan.Steps)
	}
	if slices.ContainsFunc(plan.Steps, func(s planner.Step) bool {
		return s.Node == "a" && (s.Kind == state.StepRetire || s.Kind == state.StepLeave)
	}) {
		t.Errorf("the primary is retired: %+v", plan.Steps)
	}
}

// The primary was promoted although the spec no longer has it. A switchover to another node follows.
func TestASpecWithoutThePrimaryNeedsEnoughOtherNodes(t *testing.T) {
	rec := *reconciletest.ConvergedWorld(t, "a b c").Record
	without := func(name string) *spec.Cluster {
		next := *rec.Spec
		next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n spec.Node) bool { return n.Name == name })
		return &next
	}
	rec.Spec = without("a")
	if rejected := planner.Rejections(&rec, rec.Spec); len(rejected) > 0 {
		t.Errorf("b and c: %v", rejected)
	}
	if rejected := planner.Rejections(&rec, without("c")); len(rejected) != 1 || !strings.Contains(rejected[0].Reason, "0 standbys can become primary") {
		t.Errorf("b alone: %v", rejected)
	}
}

// pg_rewind copies the upstream's configuration, whose serial is not that of the node.
func TestAnInterruptedRewindIsFollowedByAClone(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "c stopped")
	c := obs.Nodes["c"]
	c.Report.Data.Rewinding, c.Report.WrittenSerial = true, w.Record.Assignments["c"].Serial+5
	obs.Nodes["c"] = c
	for _, step := range planner.ReadySteps(planner.Diff(w.Record.Spec, w.Record, obs)) {
		if step.Kind == state.StepClone {
			reconciletest.Apply(t, w.Record, state.Command{BeginStep: &state.BeginStep{Step: step.ID, Change: *step.Change()}})
			return
		}
	}
	t.Error("no clone is planned")
}

// A node that is added again just after its removal must not be cloned with the slot that the removal drops.
func TestACloneWaitsForASlotThatThePrimaryKeeps(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(primary *state.Assignment)
		begins bool
	}{
		{"the slot stays", func(*state.Assignment) {}, true},
		{"the primary is about to drop it", func(a *state.Assignment) { a.Slots = []string{"ram_b"} }, false},
		{"the report precedes the primary's assignment", func(a *state.Assignment) { a.Serial += 2 }, false},
	} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		obs := reconciletest.Observe(t, w, "c stopped")
		c := obs.Nodes["c"]
		c.Report.Data.Rewinding = true
		obs.Nodes["c"] = c
		primary := w.Record.Assignments["a"]
		test.change(&primary)
		w.Record.Assignments["a"] = primary

		ready := planner.ReadySteps(planner.Diff(w.Record.Spec, w.Record, obs))
		isClone := func(s planner.Step) bool { return s.Kind == state.StepClone }
		if begins := slices.ContainsFunc(ready, isClone); begins != test.begins {
			t.Errorf("%s: the clone begins: %v, want %v", test.name, begins, test.begins)
		}
	}
}

func TestPruningIsAStepOfThePlan(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, obs := *w.Record, w.Observed()
	obs.Now = reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	rec.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{
		{ID: "one", Name: "nightly", Started: reconciletest.ParseTime(t, "2026-11-20 02:00:00")}, {ID: "two", Name: "nightly", Started: reconciletest.ParseTime(t, "2026-11-21 02:00:00")},
	}}}
	keeping := func(last int) *spec.Cluster {
		c := *w.Record.Spec
		b := reconciletest.NightlyBackup()
		b.Repository, b.Keep = "main", spec.Keep{Last: last}
		c.Repositories, c.Backups = []spec.Repository{spec.NewRepository("main")}, []spec.Backup{b}
		return &c
	}
	prunes := func(want *spec.Cluster) (list []planner.Step) {
		for _, s := range planner.Diff(want, &rec, obs).Steps {
			if s.Kind == state.StepPrune {
				list = append(list, s)
			}
		}
		return list
	}
	rec.Spec = keeping(1)
	steps := prunes(rec.Spec)
	if len(steps) != 1 || steps[0].Destroys != "" || !slices.Equal(steps[0].Change().BeginJob.Job.Delete, []string{"one"}) {
		t.Errorf("a backup that has expired: %+v", steps)
	}
	rec.Spec = keeping(2)
	if steps := prunes(keeping(1)); len(steps) != 1 || steps[0].Destroys == "" {
		t.Errorf("a backup that expires because of the new spec needs approval: %+v", steps)
	}
	daily := keeping(1)
	daily.Backups[0].Keep.Daily = 2
	steps = prunes(daily)
	if len(steps) != 1 || steps[0].Destroys != "the WAL for point-in-time recovery from one" ||
		steps[0].Details[0] != "keeps one: daily 2026-11-20 (restorable only to its end)" {
		t.Errorf("a shorter recovery window needs approval: %+v", steps)
	}
	rec.Spec = keeping(1)
	for _, kind := range []state.JobKind{state.JobBackup, state.JobExtract} {
		rec.Operations = []state.Operation{{ID: 1, Phase: state.JobPhases[kind], Job: &state.Job{Kind: kind}}}
		rec.Spec = keeping(2)
		if plan := planner.Diff(keeping(1), &rec, obs); !plan.Summary.Destructive {
			t.Errorf("during a job (%s), a spec that expires a backup needs no approval", kind)
		}
		rec.Spec = keeping(1)
		if steps := prunes(rec.Spec); len(steps) > 0 {
			t.Errorf("during a job (%s), the plan has %+v", kind, steps)
		}
	}
	for verified, want := range map[string]int{"one": 0, "two": 1} {
		job := &state.Job{Kind: state.JobVerify, Repository: "main", Backup: verified}
		rec.Operations = []state.Operation{{ID: 1, Phase: state.JobPhases[job.Kind], Job: job}}
		rec.Spec = keeping(2)
		for _, desired := range []*spec.Cluster{keeping(1), daily} {
			if plan := planner.Diff(desired, &rec, obs); !plan.Summary.Destructive {
				t.Errorf("while %s is verified, a spec that shortens the retention needs no approval", verified)
			}
			if steps := prunes(desired); len(steps) != want {
				t.Errorf("while %s is verified, the plan has %+v; want %d deletions", verified, steps, want)
			}
		}
		rec.Spec = keeping(1)
	}
	rec.Operations = []state.Operation{{
		Job: &state.Job{Kind: state.JobPrune, Schedule: "nightly"}, Outcome: state.OutcomeFailed, Finished: obs.Now,
	}}
	if steps := prunes(rec.Spec); steps[0].Change() != nil {
		t.Errorf("a failed deletion is retried immediately: %+v", steps)
	}
	obs.Now = obs.Now.Add(time.Minute)
	if steps := prunes(rec.Spec); steps[0].Change() == nil {
		t.Errorf("a failed deletion is not retried: %+v", steps)
	}
}

func TestACloneFromABackupIsMarkedUntilItHasCaughtUp(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	source := state.RestoreSource{Repository: "main", Backup: "x"}
	rec := reconciletest.Apply(t, w.Record, state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerReinit, Nodes: []string{"b"}, Restore: &source}})
	obs := reconciletest.Observe(t, w, "a lsn 0/500")
	// next returns the assignment of b after the next steps.
	next := func() state.Assignment {
		for _, s := range planner.ReadySteps(planner.Diff(rec.Spec, rec, obs)) {
			if s.Node == "b" {
				rec = reconciletest.Apply(t, rec, state.Command{BeginStep: &state.BeginStep{Step: s.ID, Change: *s.Change()}})
			}
		}
		return rec.Assignments["b"]
	}
	if a := next(); !a.Data.CatchingUp() || a.Restore() == nil {
		t.Fatalf("during the restore: %+v", a)
	}
	for _, observe := range []struct {
		lsn  pg.LSN
		want bool
	}{{0x400, true}, {0x500, false}} {
		v, serial := obs.Nodes["b"], rec.Assignments["b"].Serial
		r := &v.Report
		r.Data.Generation, r.Server.LSN = rec.Assignments["b"].Data.Generation, observe.lsn
		r.Serial, r.WrittenSerial, r.LoadedSerial, r.AppliedSerial = serial, serial, serial, serial
		obs.Nodes["b"] = v
		if a := next(); a.Data.CatchingUp() != observe.want || a.Restore() != nil {
			t.Errorf("at %s: %+v", observe.lsn, a)
		}
	}
}

func TestEnablingEncryptionWarnsOfUnencryptedBackups(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, plain, keyed := *w.Record, *w.Record.Spec, *w.Record.Spec
	plain.Repositories = []spec.Repository{{Name: "main", URL: "file:///srv"}}
	keyed.Repositories = []spec.Repository{{Name: "main", URL: "file:///srv", Encryption: &spec.Encryption{KeyFile: "/etc/ram/backup.key"}}}
	rec.Spec = &plain
	for _, backups := range [][]state.CatalogBackup{nil, {{ID: "x"}}} {
		rec.Catalogs = map[string]state.Catalog{"main": {Backups: backups}}
		warnings := planner.Diff(&keyed, &rec, reconciletest.Observe(t, w, "")).Warnings
		if warned := strings.Contains(strings.Join(warnings, "\n"), "ramctrl backup create"); warned != (backups != nil) {
			t.Errorf("with %d backups: %q", len(backups), warnings)
		}
	}
}

func TestNewCloneSourceRestartsClone(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := reconciletest.Observe(t, w, "")
	rec := w.Record
	reinit := func(from *state.RestoreSource, full bool) state.Assignment {
		rec = reconciletest.Apply(t, rec, state.Command{RequestAction: &state.RequestAction{
			Trigger: state.TriggerReinit, Nodes: []string{"b"}, Restore: from, FullCopy: full,
		}})
		for _, s := range planner.ReadySteps(planner.Diff(rec.Spec, rec, obs)) {
			if s.Kind == state.StepClone && s.Change() != nil {
				rec = reconciletest.Apply(t, rec, state.Command{BeginStep: &state.BeginStep{Step: s.ID, Change: *s.Change()}})
			}
		}
		return rec.Assignments["b"]
	}
	lost := reinit(&state.RestoreSource{Repository: "main", Backup: "x"}, false) // its key is lost
	next := reinit(nil, false)
	if lost.Restore() == nil || next.Restore() != nil || next.Data.Generation != lost.Data.Generation+1 {
		t.Errorf("first %+v\nthen %+v", lost, next)
	}
	// The new generation prevents the node from resuming with the blocks that it copied from its old directory.
	if full := reinit(nil, true); next.Data.FullCopy || !full.Data.FullCopy ||
		full.Data.Generation != next.Data.Generation+1 {
		t.Errorf("first %+v\nthen %+v", next, full)
	}
	if request, ok := rec.Requests["b"]; ok {
		t.Errorf("the node is cloned again afterwards: %+v", request)
	}
}

// The assignment's latest request was a restart, which completed long ago.
func TestAnExitedServerIsStartedAndNotRestarted(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	if err := w.Accept(reconciletest.MustSpec(t, "a b c; shared_buffers=1GB")); err != nil {
		t.Fatal(err)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	if a := w.Record.Assignments["b"]; a.Restart != a.Serial {
		t.Fatalf("b was not restarted last: %+v", a)
	}
	plan := planner.Diff(w.Record.Spec, w.Record, reconciletest.Observe(t, w, "b stopped"))
	var steps []string
	for _, s := range plan.Steps {
		if s.Node == "b" {
			steps = append(steps, s.ID)
		}
	}
	if !slices.Equal(steps, []string{"start/b"}) {
		t.Errorf("got steps %v for b, want start/b", steps)
	}
}

// After a failover the latest report of a lost host still shows it as a running primary.
func TestNoStepBeginsOnANodeWithoutItsAssignment(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	rec := *w.Record
	rec.Assignments = maps.Clone(rec.Assignments)
	for name, a := range rec.Assignments { // b has replaced a
		a.Term, a.Serial = 2, a.Serial+1
		a.Duty = state.Follow{Upstream: &state.Upstream{Node: "b", Host: "10.0.1.2", Port: 5432, Slot: pg.SlotName(name)}}.Duty()
		if name == "b" {
			a.Duty = state.Primary{}.Duty()
		}
		rec.Assignments[name] = a
	}
	rec.Primary, rec.Term = "b", 2
	v := obs.Nodes["b"]
	v.Report.Server.Recovery, v.Report.Serial = false, rec.Assignments["b"].Serial
	obs.Nodes["b"] = v
	plan := planner.Diff(rec.Spec, &rec, obs)
	for _, id := range planner.UpdateRun(&rec, obs, plan).Started {
		if strings.HasSuffix(id, "/a") {
			t.Errorf("%s has begun", id)
		}
	}
	if !slices.ContainsFunc(plan.Steps, func(s planner.Step) bool { return s.ID == "rewind/a" }) {
		t.Errorf("a is not rewound: %+v", plan.Steps)
	}
}

func TestACloneFromABackupCanReplayLaterWAL(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b; max_prepared_transactions=5")
	if err := w.Accept(reconciletest.MustSpec(t, "a b")); err != nil {
		t.Fatal(err)
	}
	if err := w.Converge(200); err != nil {
		t.Fatal(err)
	}
	lowered := w.Record.History[1].At
	for name, c := range map[string]struct {
		backup state.CatalogBackup
		want   string
	}{
		"a backup from before the setting was lowered": {state.CatalogBackup{ID: "x", Started: lowered.Add(-time.Millisecond)}, "5"},
		"a later backup":                      {state.CatalogBackup{ID: "x", Started: lowered.Add(time.Millisecond)}, ""},
		"a backup that is not in the catalog": {state.CatalogBackup{ID: "y"}, "5"},
	} {
		t.Run(name, func(t *testing.T) {
			rec := *w.Record
			rec.Catalogs = map[string]state.Catalog{"main": {Backups: []state.CatalogBackup{c.backup}}}
			requested := reconciletest.Apply(t, &rec, state.Command{RequestAction: &state.RequestAction{
				Trigger: state.TriggerReinit, Nodes: []string{"b"}, Restore: &state.RestoreSource{Repository: "main", Backup: "x"},
			}})
			for _, s := range planner.ReadySteps(planner.Diff(requested.Spec, requested, w.Observed())) {
				if s.Kind != state.StepClone {
					continue
				}
				if got := s.Change().Assignments[0].Settings["max_prepared_transactions"]; got != c.want {
					t.Errorf("max_prepared_transactions is %q, want %q", got, c.want)
				}
				return
			}
			t.Error("no clone is planned")
		})
	}
}

func TestAManuallyPromotedNodeWaitsForTheOperator(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	v := obs.Nodes["b"]
	v.Report.Server.Recovery, v.Report.Server.Receiver, v.Report.Server.Timeline = false, nil, 2
	v.Report.ManualPromotion = &pg.DivergedWAL{Timeline: 2, Transactions: 500}
	obs.Nodes["b"] = v
	for _, requested := range []bool{false, true} {
		rec := *w.Record
		if requested {
			rec.Requests = map[string]state.Request{"b": {Reinit: true}}
		}
		plan := planner.Diff(rec.Spec, &rec, obs)
		var steps []string
		for _, s := range plan.Steps {
			if s.Node == "b" {
				steps = append(steps, s.ID)
			}
		}
		text := slices.ContainsFunc(plan.Blocked, func(o planner.Blocker) bool {
			return o.Node == "b" && strings.Contains(o.Reason, "500 transactions") && strings.Contains(o.Reason, "ramctrl failover --to b --accept-data-loss")
		})
		if slices.Contains(steps, "clone/b") != requested || text == requested || !requested && len(steps) > 0 {
			t.Errorf("a clone is requested: %v; steps %v, blocked %+v", requested, steps, plan.Blocked)
		}
	}
}

func TestTLSChangesWhileReplicationContinues(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, change := range []struct {
		to   string
		want state.TLSPhase
	}{{spec.TLSOff, state.TLSOff}, {spec.TLSOn, state.TLSRequired}} {
		next := *w.Record.Spec
		next.Postgres.TLS = change.to
		if err := w.Accept(&next); err != nil {
			t.Fatal(err)
		}
		phases := func() (low, high state.TLSPhase) {
			low = state.TLSRequired
			for _, a := range w.Record.Assignments {
				low, high = min(low, a.TLS), max(high, a.TLS)
			}
			return low, high
		}
		for range 100 {
			w.Rounds(1)
			if low, high := phases(); high-low > 1 {
				t.Fatalf("nodes are in the incompatible phases %d and %d", low, high)
			}
		}
		if err := w.Converge(200); err != nil {
			t.Fatal(err)
		}
		if low, high := phases(); low != change.want || high != change.want {
			t.Errorf("tls = %q leads to the phases %d to %d", change.to, low, high)
		}
	}
}

func TestPrimaryRestartHonorsPostponement(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := reconciletest.Apply(t, w.Record, state.Command{RequestAction: &state.RequestAction{Trigger: state.TriggerRestart, Nodes: []string{"a"}}})
	obs := w.Observed()
	obs.Now = reconciletest.ParseTime(t, "2026-11-22 12:00:00")
	ready := func(until time.Duration) (bool, string) {
		obs.Postponed = &state.Postponed{At: obs.Now.Add(-time.Minute), Until: obs.Now.Add(until), Reason: "a transaction runs"}
		plan := planner.Diff(rec.Spec, rec, obs)
		if len(plan.Steps) != 1 || plan.Steps[0].ID != "restart/a" {
			t.Fatalf("the steps are %+v", plan.Steps)
		}
		return len(planner.ReadySteps(plan)) == 1, plan.Steps[0].WaitingFor
	}
	if begins, waits := ready(time.Second); begins || waits != "the retry at 2026-11-22T12:00:01Z, because a transaction runs" {
		t.Errorf("too early: begins %t, waits for %q", begins, waits)
	}
	if begins, waits := ready(0); !begins || waits != "" {
		t.Errorf("later: begins %t, waits for %q", begins, waits)
	}
}

func TestAReplacedStandbyIsRetiredAfterTheNewClone(t *testing.T) {
	for _, rule := range []struct {
		name, seen  string
		sameAddress bool
		waits       bool
	}{
		{"a healthy standby waits", "", false, true},
		{"a standby that cannot stream waits", "c idle", false, true},
		{"a standby with a problem does not wait", "c problem no space left on device", false, false},
		{"a stopped standby does not wait", "c stopped", false, false},
		{"a standby whose address the new node needs does not wait", "", true, false},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			next := *w.Record.Spec
			next.Nodes = slices.Clone(next.Nodes)
			d := &next.Nodes[2]
			d.Name, d.ID = "d", 4
			if !rule.sameAddress {
				d.Host = "10.9.9.9"
			}
			plan := planner.Diff(&next, w.Record, reconciletest.Observe(t, w, rule.seen))
			i := slices.IndexFunc(plan.Steps, func(s planner.Step) bool { return s.ID == "retire/c" })
			if i < 0 || slices.Contains(plan.Steps[i].After, "clone/d") != rule.waits {
				t.Errorf("got plan %+v, want a step retire/c that follows clone/d only if the standby waits", plan)
			}
		})
	}
}

func TestBlockersHaveCodes(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	renamed := *w.Record.Spec
	renamed.Name = "other"
	for want, plan := range map[state.Code]planner.Plan{
		"node_unreachable":  planner.Diff(w.Record.Spec, w.Record, reconciletest.Observe(t, w, "b silent 1m")),
		"data_dir_unusable": planner.Diff(w.Record.Spec, w.Record, reconciletest.Observe(t, w, "c other-system")),
		"wrong_cluster":     planner.Diff(&renamed, w.Record, w.Observed()),
	} {
		if len(plan.Blocked) == 0 || plan.Blocked[0].Code != want {
			t.Errorf("got %+v, want code %s", plan.Blocked, want)
		}
	}
}

func TestThePlanOfAMoveStatesTheDeletion(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a(dir=/old) b(dir=/old) c")
	for i, name := range []string{"a", "b"} { // the primary has no step for its clone yet
		next := *w.Record.Spec
		next.Nodes = slices.Clone(next.Nodes)
		next.Nodes[i].DataDir = "/old/data"
		got := strings.Join(planner.Diff(&next, w.Record, w.Observed()).Warnings, "\n")
		if want := "files in /old on node " + name + " are deleted"; !strings.Contains(got, want) {
			t.Errorf("got the warnings %q, want %q", got, want)
		}
	}
}
