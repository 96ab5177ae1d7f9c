package switchover_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// In these tests, an operator at 09:00 schedules a switchover for 10:00.
var (
	nine = time.Date(2026, 1, 31, 9, 0, 0, 0, time.UTC)
	ten  = nine.Add(time.Hour)
)

func schedule(t *testing.T, rec *state.Record, to string, at time.Time) *state.Record {
	t.Helper()
	return reconciletest.Apply(t, rec, state.Command{At: nine, By: "ann", Operate: new(switchover.Schedule(rec, to, at, "ann"))})
}

// scheduled returns the cluster state of "a b c" with a switchover at 10:00.
func scheduled(t *testing.T, to string) (*state.Record, state.Observed) {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	obs.Now = nine
	return schedule(t, w.Record, to, ten), obs
}

// decide plans at a given time. It returns the command that begins a switchover, if any, and the cluster state with the
// progress of the plan.
func decide(t *testing.T, rec *state.Record, obs state.Observed, now time.Time) (begin *state.Command, next *state.Record) {
	t.Helper()
	obs.Now = now
	plan := planner.Diff(rec.Spec, rec, obs)
	for _, s := range planner.ReadySteps(plan) {
		if s.Kind == state.StepSwitchover {
			begin = &state.Command{At: now, By: "b", BeginStep: &state.BeginStep{Step: s.ID, Change: *s.Change()}}
		}
	}
	next = reconciletest.Apply(t, rec, state.Command{At: now, Progress: new(planner.UpdateRun(rec, obs, plan))})
	if last := len(rec.Operations) - 1; last >= 0 && rec.Operations[last].Phase.Name != next.Operations[last].Phase.Name {
		return decide(t, next, obs, now) // the leader plans again after each change
	}
	return begin, next
}

func cancel(t *testing.T, rec *state.Record) *state.Record {
	t.Helper()
	change, err := planner.CancelOperation(rec, state.Observed{}, *rec.ActiveOperation(switchover.ScheduledName), "bob")
	if err != nil {
		t.Fatal(err)
	}
	return reconciletest.Apply(t, rec, state.Command{Operate: &change})
}

func lastEvent(rec *state.Record) string {
	e := rec.Events[len(rec.Events)-1]
	return strings.TrimSuffix(string(e.Kind)+" "+string(e.Severity)+": "+e.Message+"; "+e.Reason, "; ")
}

func TestASwitchoverIsScheduled(t *testing.T) {
	rec, obs := scheduled(t, "b")
	if p := switchover.Scheduled(rec); p == nil || p.To != "b" || p.From != "a" || p.By != "ann" || !p.At.Equal(ten) || p.ID != 1 {
		t.Errorf("Scheduled = %+v, want a switchover from a to b at 10:00 by ann", p)
	}
	if got, want := lastEvent(rec), "planned info: a switchover is scheduled for 2026-01-31T10:00:00Z; by ann"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	s := status.Of(rec, obs, planner.Diff(rec.Spec, rec, obs), status.RaftStatus{HasQuorum: true})
	if s.Scheduled == nil || s.Scheduled.To != "b" || !s.Converged {
		t.Errorf("status: scheduled %+v, converged %v", s.Scheduled, s.Converged)
	}
}

func TestInvalidSchedulesAreRejected(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c(priority=0) w(witness)")
	lost := *w.Record
	reconciletest.BeginFailover(&lost)
	for _, rule := range []struct {
		name    string
		rec     *state.Record
		to      string
		at      time.Time
		wantErr string
	}{
		{"the past", w.Record, "b", nine, "is in the past: specify a time in the future"},
		{"the far future", w.Record, "b", nine.Add(7*24*time.Hour + time.Second), "more than 7 days ahead"},
		{"a node that does not exist", w.Record, "x", ten, "there is no node"},
		{"the primary itself", w.Record, "a", ten, "is already the primary"},
		{"a node of priority 0", w.Record, "c", ten, "priority of node c is 0"},
		{"a witness", w.Record, "w", ten, "is a witness"},
		{"any switchover without a primary", &lost, "b", ten, "has no primary now"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			err := switchover.CheckScheduled(rule.rec, rule.to, rule.at, nine)
			if err == nil || !strings.Contains(err.Error(), rule.wantErr) {
				t.Errorf("%v; want an error that contains %q", err, rule.wantErr)
			}
		})
	}
}

func TestAScheduledSwitchoverBeginsOrIsDropped(t *testing.T) {
	for _, rule := range []struct {
		name, to, seen string
		late           time.Duration
		prepare        func(*state.Record)
		// dropped is why the switchover does not begin; empty if it does.
		dropped string
	}{
		{name: "begins on time"},
		{name: "begins if a leader is elected shortly afterwards", late: switchover.Grace},
		{
			name: "is dropped if a leader is elected much later", late: switchover.Grace + 1,
			dropped: "the cluster had no leader at that time, nor in the 5m after it",
		},
		{name: "the target is unreachable", to: "b", seen: "b silent", dropped: "node b cannot become the primary: its ramd does not respond"},
		{name: "a primary that does not respond", seen: "a silent", dropped: "the primary a does not respond, but a switchover needs it"},
		{name: "the cluster is paused", prepare: reconciletest.PauseRecord, dropped: "the cluster is paused by ann"},
		{name: "a failover is in progress", prepare: reconciletest.BeginFailover, dropped: "a failover is already in progress"},
		{name: "another node is the primary", prepare: primaryIsB, dropped: "the primary has since changed from node a to node b"},
		{name: "the target is already the primary", to: "b", seen: "a stopped", prepare: primaryIsB, dropped: "node b is already the primary"},
		{name: "begins from another primary", to: "c", seen: "a stopped", prepare: primaryIsB},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			rec := *schedule(t, w.Record, rule.to, ten)
			if rule.prepare != nil {
				rule.prepare(&rec)
			}
			obs := reconciletest.Observe(t, w, rule.seen)
			if rec.Primary == "b" {
				b := obs.Nodes["b"]
				b.Report.Server.Senders = []pg.WALSender{
					{Application: pg.ApplicationName("a"), State: "streaming"}, {Application: pg.ApplicationName("c"), State: "streaming"},
				}
				obs.Nodes["b"] = b
			}
			begin, next := decide(t, &rec, obs, ten.Add(rule.late))
			if rule.dropped == "" {
				if begin == nil {
					t.Fatalf("the switchover does not begin: %+v", next.Operations)
				}
				return
			}
			reported := slices.ContainsFunc(next.Events, func(e state.Event) bool {
				return e.Kind == state.EventScheduled && e.Severity == state.Warning &&
					strings.HasSuffix(e.Message, "is dropped") && strings.Contains(e.Reason, rule.dropped)
			})
			if begin != nil || switchover.Scheduled(next) != nil || !reported {
				t.Errorf("%+v after %s", next.Operations, lastEvent(next))
			}
		})
	}
}

func primaryIsB(rec *state.Record) {
	rec.Primary, rec.Term = "b", rec.Term+2
	rec.Sync = state.SyncState{Current: state.SyncSet{K: 1, Members: []string{"c"}}}
}

func TestThePreviewOfAScheduledSwitchoverWarnsOfCurrentProblems(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	p := switchover.PreviewScheduled(w.Record, reconciletest.Observe(t, w, "b silent"), "b", ten, nine)
	if p.Rejected() || len(p.Warnings) != 1 || !strings.HasPrefix(p.Warnings[0], "it would be rejected if it began now: node b cannot become the primary") {
		t.Errorf("got preview %+v, want only a warning about node b", p)
	}
	p = switchover.PreviewScheduled(w.Record, reconciletest.Observe(t, w, ""), "x", ten, nine)
	if !p.Rejected() || len(p.Warnings) != 0 || !strings.HasPrefix(p.Rejections[0].Message, "there is no node") {
		t.Errorf("got preview %+v, want a rejection of the unknown node", p)
	}
	rec, obs := scheduled(t, "b")
	p = switchover.PreviewScheduled(rec, obs, "c", ten, nine)
	if p.Rejected() || p.To != "c" || !p.At.Equal(ten) || len(p.Warnings) != 1 || p.Warnings[0] != "the switchover to node b scheduled for 2026-01-31T10:00:00Z is replaced" {
		t.Errorf("got preview %+v, want a switchover to c that replaces the one to b", p)
	}
}

func TestAnAbortedScheduledSwitchoverIsRetried(t *testing.T) {
	rec, obs := scheduled(t, "c")
	for _, c := range []struct {
		rule            string
		aborted, at     time.Duration // relative to the scheduled time
		begins, dropped bool
	}{
		{"no immediate retry", 0, 20 * time.Second, false, false},
		{"a retry after a delay", 0, 30 * time.Second, true, false},
		{"an earlier aborted switchover does not delay it", -time.Second, 0, true, false},
		{"no retry after the grace period", 4 * time.Minute, switchover.Grace + 1, false, true},
	} {
		obs.Postponed = &state.Postponed{At: ten.Add(c.aborted), Until: ten.Add(c.aborted + 30*time.Second), Reason: "a transaction is open"}
		begin, next := decide(t, rec, obs, ten.Add(c.at))
		op := next.Operations[0]
		if (begin != nil) != c.begins || op.InProgress() == c.dropped || c.dropped && op.Message != "a transaction is open" {
			t.Errorf("%s: got operation %+v", c.rule, op)
		}
	}
}

func TestAScheduledSwitchoverIsReplacedOrCanceled(t *testing.T) {
	rec, obs := scheduled(t, "b")
	begin, rec := decide(t, rec, obs, ten)
	later := schedule(t, rec, "c", ten.Add(time.Hour))
	if switchover.Scheduled(later).To != "c" ||
		!strings.Contains(lastEvent(later), "replaces the switchover to node b scheduled for 2026-01-31T10:00:00Z") {
		t.Errorf("got operations %+v and event %q, want the switchover to b replaced", later.Operations, lastEvent(later))
	}
	none := cancel(t, later)
	want := "planned info: the switchover to node c scheduled for 2026-01-31T11:00:00Z is canceled; by bob"
	if switchover.Scheduled(none) != nil || lastEvent(none) != want {
		t.Errorf("got operations %+v and event %q, want the switchover canceled", none.Operations, lastEvent(none))
	}
	reconciletest.WantRejected(t, later, *begin, "has changed")
	reconciletest.WantRejected(t, cancel(t, rec), *begin, "has changed")
}

func TestAScheduledSwitchoverBeginsOnce(t *testing.T) {
	rec, obs := scheduled(t, "c")
	if begin, _ := decide(t, rec, obs, ten.Add(-time.Nanosecond)); begin != nil {
		t.Fatal("the switchover begins early")
	}
	begin, rec := decide(t, rec, obs, ten)
	begun := reconciletest.Apply(t, rec, *begin)
	f := begun.Failover
	if switchover.Scheduled(begun) != nil || f.Kind != state.KindSwitchover || f.Target != "c" ||
		f.Phase != state.PhaseDrain || f.By != "ann" {
		t.Errorf("operations %+v, failover %+v", begun.Operations, f)
	}
	want := "failover info: switchover in progress (term 2): node a shuts down, then a standby is promoted; " +
		"it was scheduled for 2026-01-31T10:00:00Z"
	if got := lastEvent(begun); got != want {
		t.Errorf("%s, want %s", got, want)
	}
	reconciletest.WantRejected(t, begun, *begin, "has changed")
	if again, _ := decide(t, begun, obs, ten); again != nil {
		t.Error("the switchover begins again")
	}
}

func TestAScheduledSwitchoverWaitsForTheTargetToReconnect(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, disconnected := schedule(t, w.Record, "b", ten), reconciletest.Observe(t, w, "a without-sender b")
	if begin, next := decide(t, rec, disconnected, ten); begin != nil || switchover.Scheduled(next) == nil {
		t.Errorf("at the scheduled time: %+v", next.Operations)
	}
	if begin, next := decide(t, rec, w.Observed(), ten.Add(time.Second)); begin == nil {
		t.Errorf("after b has reconnected: %+v", next.Operations)
	}
	if _, next := decide(t, rec, disconnected, ten.Add(dryrun.ReconnectTimeout)); switchover.Scheduled(next) != nil {
		t.Errorf("after the timeout: %+v", next.Operations)
	}
}
