package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// eventsOfKind returns the events of one kind that a new leader logs if an observation has lasted for a minute, and the
// cluster state with all new events.
func eventsOfKind(t *testing.T, rec *state.Record, obs state.Observed, kind state.EventKind) (string, *state.Record) {
	t.Helper()
	l := leader{t: t, rec: rec, now: obs.Now.Add(-time.Minute)}
	var lines []string
	for _, e := range l.observe(obs, time.Minute) {
		if e.Kind == kind {
			lines = append(lines, e.Message+" ("+e.Reason+")")
		}
	}
	return strings.Join(lines, "; "), l.rec
}

func TestAStandbyThatKeepsArchivedWALIsUnhealthy(t *testing.T) {
	const (
		slow  = "archiving is too slow; waiting in pg_wal: 64 files (1.0 GB), the oldest for 4m"
		keeps = "node b: it keeps WAL that it has not found in the archive"
	)
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, now := w.Record, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	idle, behind := &state.ArchiveReport{}, &state.ArchiveReport{Backlog: 64, Bytes: pg.GB, Oldest: 4 * time.Minute}
	for _, step := range []struct {
		rule           string
		after          time.Duration
		a, b           *state.ArchiveReport
		event, problem string
	}{
		{"a new backlog is normal", 0, idle, &state.ArchiveReport{Backlog: 64, Bytes: pg.GB, Oldest: time.Second}, "", ""},
		{"the primary's backlog explains the standby's", time.Hour, behind, behind, "WAL is not archived: " + slow, ""},
		{"the standby catches up after the primary", time.Hour, idle, behind, "resolved: WAL is not archived", ""},
		{"that takes some seconds", 5 * time.Second, idle, behind, "", ""},
		{"but not minutes", 2 * time.Minute, idle, behind, keeps + ": " + slow, keeps + ": " + slow},
		{"the standby recovers", time.Second, idle, idle, "resolved: " + keeps, ""},
	} {
		obs := reconciletest.Observe(t, w, "")
		now = now.Add(step.after)
		obs.Now = now
		for name, report := range map[string]*state.ArchiveReport{"a": step.a, "b": step.b} {
			v := obs.Nodes[name]
			v.Report.Archive = report
			obs.Nodes[name] = v
		}
		var events string
		events, rec = eventsOfKind(t, rec, obs, state.EventArchive)
		if !strings.HasPrefix(events, step.event) || step.event == "" && events != "" {
			t.Errorf("%s: got the events %q, want %q", step.rule, events, step.event)
		}
		s := status.Of(rec, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
		text := strings.Join(s.Problems(), "\n")
		if !strings.Contains(text, step.problem) || step.problem == "" && strings.Contains(text, keeps) {
			t.Errorf("%s: got %q, want %q", step.rule, text, step.problem)
		}
	}
}

func TestADelayedBackupIsReported(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	midnight := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	withBackups, block := *w.Record.Spec, spec.Backup{Name: "nightly", Repository: "main", Schedule: "0 0 * * *", Timezone: "UTC", From: "b"}
	withBackups.Repositories, withBackups.Backups = []spec.Repository{spec.NewRepository("main")}, []spec.Backup{block}
	initial := *w.Record
	schedule, _ := state.ScheduleNames(block)
	initial.Spec, initial.LastScheduled = &withBackups, map[string]time.Time{schedule: midnight.Add(-time.Hour)}
	pruning, err := state.Transition(&initial, state.Command{At: midnight.Add(-time.Minute), BeginJob: &state.BeginJob{
		Job: state.Job{Kind: state.JobPrune, Repository: "main", Delete: []string{"first"}, Node: "b"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		rule, seen string
		rec        *state.Record
		after      time.Duration
		want       string
	}{
		{"a short delay is normal", "", pruning, time.Minute, ""},
		{"another job", "", pruning, 10 * time.Minute, "(prune) on node b"},
		{"no source", "b stopped", &initial, 10 * time.Minute, "no backup can be taken from node b"},
		{"a backup that is about to begin", "", &initial, 10 * time.Minute, ""},
	} {
		obs := reconciletest.Observe(t, w, c.seen)
		obs.Now = midnight.Add(c.after)
		events, rec := eventsOfKind(t, c.rec, obs, state.EventJob)
		warnings := strings.Join(status.Of(rec, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "\n")
		for _, text := range []string{events, warnings} {
			if !strings.Contains(text, c.want) || strings.Contains(text, "backup nightly has been due") != (c.want != "") {
				t.Errorf("%s: got %q, want %q", c.rule, text, c.want)
			}
		}
		if again, _ := eventsOfKind(t, rec, obs, state.EventJob); again != "" {
			t.Errorf("%s: repeated %q", c.rule, again)
		}
	}
}

func TestADestinationThatLacksWALIsUnhealthy(t *testing.T) {
	const (
		fails   = "repository offsite lacks 9 WAL files, the oldest for 2m30s: no route"
		resolve = "resolved: " + fails
	)
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	desired := *rec.Spec
	desired.Repositories, rec.Spec = []spec.Repository{{Name: "main"}}, &desired
	current := &rec
	for _, step := range []struct {
		rule           string
		report         state.DestinationReport
		event, problem string
	}{
		{"a short outage is normal", state.DestinationReport{Backlog: 2, Oldest: time.Minute, Failure: "no route", Failing: time.Minute}, "", ""},
		{"a longer one is not", state.DestinationReport{Backlog: 9, Oldest: 150 * time.Second, Failure: "no route", Failing: 150 * time.Second}, fails, fails},
		{"the problem lasts while it catches up", state.DestinationReport{Backlog: 5, Oldest: time.Hour}, "", "it is catching up"},
		{"it has caught up", state.DestinationReport{}, resolve, ""},
	} {
		obs := reconciletest.Observe(t, w, "")
		v := obs.Nodes["a"]
		step.report.Name = "offsite"
		v.Report.Archive = &state.ArchiveReport{Destinations: []state.DestinationReport{{Name: spec.ArchiveCommand}, step.report}}
		obs.Nodes["a"] = v
		var events string
		if events, current = eventsOfKind(t, current, obs, state.EventArchive); !strings.HasPrefix(events, step.event) ||
			step.event == "" && events != "" {
			t.Errorf("%s: got the events %q, want %q", step.rule, events, step.event)
		}
		s := status.Of(current, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
		text := strings.Join(s.Problems(), "\n")
		if !strings.Contains(text, step.problem) || step.problem == "" && strings.Contains(text, "offsite") {
			t.Errorf("%s: got %q, want %q", step.rule, text, step.problem)
		}
	}
}
