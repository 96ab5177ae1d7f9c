package health_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// leader commits the alerts of its observations.
type leader struct {
	t       *testing.T
	rec     *state.Record
	tracker health.Tracker
	now     time.Time
}

// observe makes an observation at the start and at the end of a period, and returns the events. A notify block with the
// default events must receive all of them.
func (l *leader) observe(obs state.Observed, period time.Duration) (events []state.Event) {
	l.t.Helper()
	end := l.now.Add(period)
	for _, l.now = range []time.Time{l.now, end} {
		list := health.Of(l.rec, obs, planner.Diff(l.rec.Spec, l.rec, obs), true)
		alerts := l.tracker.Update(l.rec, obs, list, l.now)
		next, err := state.Transition(l.rec, state.Command{At: end, Progress: &state.Progress{Alerts: alerts}})
		if err != nil {
			l.t.Fatal(err)
		}
		events = append(events, next.Events[len(l.rec.Events):]...)
		l.rec = next
	}
	for _, e := range events {
		if !e.Concerns(spec.NewNotify("default")) {
			l.t.Errorf("a notify block with the default events does not receive %+v", e)
		}
	}
	return events
}

// summarize returns the severity, the code and the node of each event.
func summarize(events []state.Event) string {
	var lines []string
	for _, e := range events {
		lines = append(lines, strings.TrimSpace(fmt.Sprintf("%s %s %s", e.Severity, e.Topic, e.Node)))
	}
	return strings.Join(lines, "; ")
}

// changed returns the observation of a healthy cluster, with a change of one report.
func changed(obs state.Observed, node string, change func(*state.Report)) state.Observed {
	view := obs.Nodes[node]
	change(&view.Report)
	obs.Nodes[node] = view
	return obs
}

// Each observation is made by a new leader, after the event log has been truncated.
func TestEveryConditionIsReportedOnce(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec := w.Record
	for i, step := range []struct{ seen, want string }{
		{"", ""},
		{"b stopping", "error node_unhealthy b"},
		{"b stopped", ""},
		{"b silent 5s", "error node_unreachable b"},
		{"b unheard", ""},
		{"b stopped", "info node_unreachable b"},
		{"", "info node_unhealthy b"},
		{"b crashes 1", "warning process_crashed b"},
		{"b crashes 1", ""},
		{"b crashes 2", "warning process_crashed b"},
		{"", "info process_crashed b"},
		{"a drift work_mem", "warning drift a"},
		{"a unsettled", ""},
		{"", "info drift a"},
		{"b free 50GB", ""},
		{"b free 14GB", "warning disk_space b"},
		{"b free 16GB", ""},
		{"b free 13GB", ""},
		{"b free 1GB", "error disk_space b"},
		{"b free 3GB", ""},
		{"b free 1GB", ""},
		{"b free 40GB", "info disk_space b"},
		{"b idle; c idle", "error writes_blocked; error node_unhealthy b; error node_unhealthy c"},
		{"a silent; b idle; c idle", "error node_unreachable a"},
		{"b idle; c idle", "info node_unreachable a"},
		{"b idle", "info writes_blocked; info node_unhealthy c"},
	} {
		rec.Events = nil
		l := leader{t: t, rec: rec}
		if got := summarize(l.observe(reconciletest.Observe(t, w, step.seen), time.Minute)); got != step.want {
			t.Errorf("step %d, %q: got %q, want %q", i, step.seen, got, step.want)
		}
		rec = l.rec
	}
}

func TestWhateverFailsHealthIsNotifiedAndResolved(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	faults := map[string]state.Observed{
		"a rejected write": diagnosed(w.Observed(), "a", pg.Diagnostics{WriteError: "no"}),
		"an expired certificate": changed(w.Observed(), "b", func(r *state.Report) {
			r.Certificates = []state.Certificate{{Use: state.ForClients, Expired: true}}
		}),
		"a manual promotion":   changed(w.Observed(), "b", func(r *state.Report) { r.ManualPromotion = &pg.DivergedWAL{} }),
		"an invalid spec file": changed(w.Observed(), "b", func(r *state.Report) { r.SpecFileProblem = "it is invalid" }),
		"a code of a later version": changed(w.Observed(), "b", func(r *state.Report) {
			r.Conditions = []state.Condition{{Code: "new", Severity: state.Failure, Message: "it is new"}}
		}),
	}
	for _, seen := range []string{
		"b silent", "b hung", "b absent", "b problem disk full", "a cannot-reach b raft", "b unchecked",
		"b rejects-logins 2s", "b pending shared_buffers", "a free 1GB",
	} {
		faults[seen] = reconciletest.Observe(t, w, seen)
	}
	for name, obs := range faults {
		l := leader{t: t, rec: w.Record}
		if events := l.observe(obs, time.Hour); len(events) != 1 || events[0].Severity != state.Failure {
			t.Errorf("%s begins: %s", name, summarize(events))
		}
		if events := l.observe(obs, time.Hour); len(events) > 0 {
			t.Errorf("%s lasts: %s", name, summarize(events))
		}
		repaired := diagnosed(reconciletest.Observe(t, w, "a free 50GB"), "a", pg.Diagnostics{})
		if events := l.observe(repaired, time.Minute); len(events) != 1 || len(l.rec.Alerts) > 0 {
			t.Errorf("%s ends: %s", name, summarize(events))
		}
	}
}

func TestPlannedWorkIsNotifiedOnlyIfItStalls(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	seen := func(text string) state.Observed { return reconciletest.Observe(t, w, text) }
	cloning := changed(seen("b absent"), "b", func(r *state.Report) { r.Activity = &state.Activity{Step: state.StepClone} })
	for _, c := range []struct {
		rule    string
		trigger state.Trigger
		step    string
		obs     state.Observed
		period  time.Duration
		want    string
	}{
		{"a restart of a standby", state.TriggerRestart, "restart/b", seen("b stopped"), time.Minute, ""},
		{"a restart of the primary", state.TriggerApply, "restart/a", seen("a starting; b idle; c idle"), time.Minute, ""},
		{"a long clone", state.TriggerReinit, "clone/b", cloning, 5 * time.Hour, ""},
		{"a restart that does not end", state.TriggerRestart, "restart/b", seen("b stopped"), 3 * time.Minute, "error node_unhealthy b"},
		{"a quick repair", state.TriggerReconcile, "start/b", seen("b stopped"), 3 * time.Second, ""},
		{"a slow repair", state.TriggerReconcile, "clone/b", cloning, time.Minute, "error node_unhealthy b"},
		{
			"a host is lost meanwhile", state.TriggerRestart, "restart/b", seen("b stopped; c silent 9s; a without-sender c"),
			6 * time.Second, "error writes_blocked",
		},
	} {
		rec := *w.Record
		rec.Run = runWith(c.trigger, c.step)
		l := leader{t: t, rec: &rec}
		if got := summarize(l.observe(c.obs, c.period)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestTheRebootOfAReservedHostIsNotifiedOnlyIfItStalls(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		rule, seen string
		period     time.Duration
		want       string
	}{
		{"the host is down", "b silent", 10 * time.Minute, ""},
		{"its server has yet to start", "b stopped", 10 * time.Minute, ""},
		{"it does not return", "b silent", 20 * time.Minute, "error node_unreachable b"},
		{"its disk is full", "b free 1GB", time.Minute, "error disk_space b"},
		{"another host is down", "c silent", time.Minute, "error node_unreachable c"},
		{"commits wait", "b idle; c idle", time.Minute, "error writes_blocked; error node_unhealthy c"},
	} {
		rec := *w.Record
		rec.Reservation = &state.Reservation{Node: "b"}
		l := leader{t: t, rec: &rec}
		if got := summarize(l.observe(reconciletest.Observe(t, w, c.seen), c.period)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

// runWith returns a run whose steps, given as KIND/NODE and separated by spaces, are running.
func runWith(trigger state.Trigger, steps string) *state.Run {
	run := &state.Run{ID: 7, Trigger: trigger}
	for id := range strings.FieldsSeq(steps) {
		kind, node, _ := strings.Cut(id, "/")
		run.Steps = append(run.Steps, state.RunStep{ID: id, Kind: state.StepKind(kind), Node: node, State: state.StepRunning})
	}
	return run
}

func TestPlannedWorkExcusesOnlyWhatItCauses(t *testing.T) {
	const blocked = "error writes_blocked; error node_unhealthy b; error node_unhealthy c"
	for _, c := range []struct{ rule, nodes, steps, seen, want string }{
		{"a restore is staged", "a b c", "restore/a restore/b restore/c", "", ""},
		{"commits hang meanwhile", "a b c", "restore/a restore/b restore/c follow/b follow/c", "b idle; c idle", blocked},
		{"a connection fails meanwhile", "a b c", "restore/a", "b cannot-reach a raft", "error connection_failing a"},
		{"the primary stops meanwhile", "a b c", "restore/a", "a stopping", "error no_primary; error node_unhealthy a"},
		{"commits hang while SQL objects are applied", "a b c", "objects/a", "b idle; c idle", blocked},
		{"another standby fails during a restart", "a b c", "restart/b", "b stopped; c idle", "error writes_blocked; error node_unhealthy c"},
		{"the only standby is restarted", "a b", "restart/b", "b stopped", ""},
	} {
		w := reconciletest.ConvergedWorld(t, c.nodes)
		rec := *w.Record
		rec.Run = runWith(state.TriggerApply, c.steps)
		obs := reconciletest.Observe(t, w, c.seen)
		period := time.Minute
		if strings.HasPrefix(c.steps, "restore/a") {
			period = time.Hour
			obs = changed(obs, "a", func(r *state.Report) {
				r.Staging = &state.StagingReport{Activity: &state.Activity{Step: state.StepRestore}}
			})
		}
		l := leader{t: t, rec: &rec}
		if got := summarize(l.observe(obs, period)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestARunIsNoAlertWhileItsStepWorks(t *testing.T) {
	const stalled = "error run_in_progress"
	working := &state.StagingReport{Activity: &state.Activity{Step: state.StepRestore}}
	for _, c := range []struct {
		rule    string
		trigger state.Trigger
		step    string
		staging *state.StagingReport
		want    string
	}{
		{"the step of an apply", state.TriggerApply, "restore/a", working, ""},
		{"the step of a repair", state.TriggerReconcile, "restore/a", working, ""},
		{"a step that no node works on", state.TriggerApply, "restore/a", nil, stalled},
		{"the work is not that of the step", state.TriggerApply, "objects/a", working, stalled},
	} {
		w := reconciletest.ConvergedWorld(t, "a b c")
		rec := *w.Record
		rec.Run = runWith(c.trigger, c.step)
		obs := changed(reconciletest.Observe(t, w, ""), "a", func(r *state.Report) { r.Staging = c.staging })
		list := health.List{{Code: "run_in_progress", Severity: state.Failure, Message: "run 7 is in progress"}}
		var tracker health.Tracker
		var events []state.Event
		start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for _, now := range []time.Time{start, start.Add(5 * time.Hour)} {
			progress := state.Progress{Alerts: tracker.Update(&rec, obs, list, now)}
			next, err := state.Transition(&rec, state.Command{At: now, Progress: &progress})
			if err != nil {
				t.Fatal(err)
			}
			events = next.Events[len(rec.Events):]
		}
		if got := summarize(events); got != c.want {
			t.Errorf("%s: got %q, want %q", c.rule, got, c.want)
		}
	}
}

func TestTheEffectsOfPlannedWorkMayAppearJustAfterIt(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for after, isNotified := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		rec := *w.Record
		rec.Run = runWith(state.TriggerApply, "restart/a")
		l := leader{t: t, rec: &rec}
		l.observe(w.Observed(), 0)
		l.rec.Run = nil
		l.observe(w.Observed(), after)
		if events := l.observe(reconciletest.Observe(t, w, "b idle; c idle"), time.Minute); (len(events) > 0) != isNotified {
			t.Errorf("%s after the restart: %q", after, summarize(events))
		}
	}
}

func TestAPauseThatDelaysABackupIsNotified(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	start := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	nightly := spec.Backup{Name: "nightly", Schedule: "0 2 * * *", Timezone: "UTC"}
	name, _ := state.ScheduleNames(nightly)
	l := leader{t: t, rec: w.Record}
	l.rec.Spec.Backups = []spec.Backup{nightly}
	l.rec.LastScheduled = map[string]time.Time{name: start}
	l.rec.Pause = &state.Pause{By: "alice", At: start}
	obs := w.Observed()
	obs.Now = start.Add(time.Hour)
	if events := l.observe(obs, 0); len(events) > 0 {
		t.Errorf("before the backup is due: %s", summarize(events))
	}
	obs.Now = start.Add(15 * time.Hour)
	if events := l.observe(obs, 0); summarize(events) != "warning backup_delayed" || !strings.Contains(events[0].Reason, "ramctrl resume") {
		t.Errorf("an hour after it was due: %+v", events)
	}
}

func TestAFailedActionIsNotifiedOnlyIfItsRetryFailsToo(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	for problem, want := range map[state.Problem]string{
		{Text: "failed"}:                                "",
		{Text: "failed", Attempts: 1}:                   "",
		{Text: "failed", Attempts: 2}:                   "error action_failing b",
		{Text: "failed", Attempts: 1, Impossible: true}: "error action_failing b",
		{Text: "failed", Attempts: 1, Impossible: true, Step: state.StepRewind}: "",
	} {
		l := leader{t: t, rec: w.Record}
		obs := changed(w.Observed(), "b", func(r *state.Report) { r.Problem = &problem })
		if got := summarize(l.observe(obs, time.Minute)); got != want {
			t.Errorf("%+v: got %q, want %q", problem, got, want)
		}
	}
}

func TestTheAlertsOfANodeEndWhenItLeaves(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	l := leader{t: t, rec: w.Record}
	obs := reconciletest.Observe(t, w, "c silent")
	l.observe(obs, time.Minute)
	delete(l.rec.Members, "c")
	if got := summarize(l.observe(obs, 0)); got != "info node_unreachable c" {
		t.Error(got)
	}
}

func TestOnlyAFailedJobIsNotified(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	job := &state.Job{Kind: state.JobBackup, Schedule: "nightly"}
	failed := state.Operation{ID: 1, Job: job, Outcome: state.OutcomeFailed}
	l := leader{t: t, rec: reconciletest.Apply(t, w.Record, state.Command{Progress: &state.Progress{Events: []state.Event{failed.JobEndEvent()}}})}
	l.rec.Spec.Backups = []spec.Backup{{Name: "nightly"}}
	l.rec.Operations = []state.Operation{failed}
	if events := l.observe(w.Observed(), 0); len(events) > 0 || len(l.rec.Alerts) != 1 {
		t.Errorf("the event of the job is not that of the alert: %+v, %+v", events, l.rec.Alerts)
	}
	done := state.Operation{ID: 2, Job: job, Outcome: state.OutcomeDone}
	l.rec.Operations = append(l.rec.Operations, done)
	if got := summarize(l.observe(w.Observed(), 0)); got != "info backup_failed" {
		t.Error(got)
	}
	done.Warning = "a remark"
	byDefault := spec.NewNotify("default")
	if done.JobEndEvent().Concerns(byDefault) || !failed.JobEndEvent().Concerns(byDefault) {
		t.Error("the wrong job is notified")
	}
}

func TestAProblemOfTheGitSourceIsNotified(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		source state.Source
		want   string
	}{
		{state.Source{Rejection: "it is invalid"}, "error source_failed"},
		{state.Source{HeadDigest: "1", Failed: &state.FailedCommit{Digest: "1"}}, "error source_failed"},
		{state.Source{HeadDigest: "2", Failed: &state.FailedCommit{Digest: "1"}}, ""},
		{state.Source{FetchError: &state.FetchError{Unreachable: true}}, "warning source_unreachable"},
		{state.Source{Unapproved: []string{"restarts node a"}}, ""},
	} {
		rec := *w.Record
		rec.Source = c.source
		l := leader{t: t, rec: &rec}
		if got := summarize(l.observe(w.Observed(), time.Hour)); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.source, got, c.want)
		}
	}
}

func TestAnAlertNeitherFlapsNorHidesLaterProblems(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	queue := func(seen string, severity state.Severity) state.Observed {
		return changed(reconciletest.Observe(t, w, seen), "b", func(r *state.Report) {
			r.Conditions = []state.Condition{{Code: "lock_queue", Severity: severity, Message: "sessions wait"}}
		})
	}
	l := leader{t: t, rec: w.Record, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)}
	for _, step := range []struct {
		rule   string
		obs    state.Observed
		period time.Duration
		want   string
	}{
		{"it begins", queue("", state.Failure), 0, "error lock_queue b"},
		{"ramd restarts", w.Observed(), 20 * time.Second, ""},
		{"it is detected again", queue("", state.Failure), time.Hour, ""},
		{"it does not explain a later symptom", queue("b idle", state.Failure), time.Minute, "error node_unhealthy b"},
		{"a notice ends it", queue("", state.Info), time.Minute, "info node_unhealthy b; info lock_queue b"},
	} {
		if got := summarize(l.observe(step.obs, step.period)); got != step.want {
			t.Errorf("%s: got %q, want %q", step.rule, got, step.want)
		}
	}
}
