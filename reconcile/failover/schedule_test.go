package failover_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// At nine an operator schedules a switchover for ten.
var (
	nine = time.Date(2026, 1, 31, 9, 0, 0, 0, time.UTC)
	ten  = nine.Add(time.Hour)
)

func scheduleFor(to string, at time.Time, was time.Time) state.Command {
	return state.Command{At: nine, By: "ann", ScheduleSwitchover: &state.ScheduleSwitchover{
		Next: &state.ScheduledSwitchover{To: to, At: at}, ExpectedID: was,
	}}
}

// scheduled returns the record of "a b c" with a switchover at ten.
func scheduled(t *testing.T, to string) (*state.Record, state.Observed) {
	t.Helper()
	w := reconciletest.SettledWorld(t, "a b c")
	return reconciletest.Apply(t, w.Record, scheduleFor(to, ten, time.Time{})), reconciletest.Observe(t, w, "")
}

func lastEvent(rec *state.Record) string {
	e := rec.Events[len(rec.Events)-1]
	return strings.TrimSuffix(string(e.Kind)+" "+string(e.Severity)+": "+e.Message+"; "+e.Reason, "; ")
}

func TestASwitchoverIsScheduled(t *testing.T) {
	rec, obs := scheduled(t, "b")
	if p := rec.Scheduled; p == nil || p.To != "b" || p.From != "a" || p.By != "ann" || !p.At.Equal(ten) || !p.ID.Equal(nine) {
		t.Errorf("%+v", rec.Scheduled)
	}
	if got, want := lastEvent(rec), "planned info: a switchover is scheduled for 2026-01-31T10:00:00Z; by ann"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	s := status.Of(rec, obs, reconcile.Diff(rec.Spec, rec, obs), status.RaftStatus{})
	if s.Scheduled == nil || s.Scheduled.To != "b" || !s.Converged {
		t.Errorf("status: scheduled %+v, converged %v", s.Scheduled, s.Converged)
	}
}

func TestWhatCannotBeScheduled(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b c(priority=0) w(witness)")
	lost := *w.Record
	reconciletest.BeginFailover(&lost)
	for _, rule := range []struct {
		name    string
		rec     *state.Record
		to      string
		at      time.Time
		because string
	}{
		{"the past", w.Record, "b", nine, "is past: name a time in the future"},
		{"the far future", w.Record, "b", nine.Add(7*24*time.Hour + time.Second), "more than 7 days ahead"},
		{"a node that does not exist", w.Record, "x", ten, "there is no node"},
		{"the primary itself", w.Record, "a", ten, "is the primary already"},
		{"a node of priority 0", w.Record, "c", ten, "priority of node c is 0"},
		{"a witness", w.Record, "w", ten, "is a witness"},
		{"anything while there is no primary", &lost, "b", ten, "has no primary now"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			err := failover.CheckScheduled(rule.rec, rule.to, rule.at, nine)
			if err == nil || !strings.Contains(err.Error(), rule.because) {
				t.Errorf("%v; want an error that says %q", err, rule.because)
			}
		})
	}
	for _, rule := range []struct {
		name    string
		rec     *state.Record
		cmd     state.Command
		because string
	}{
		{"replacing a schedule that does not exist", w.Record, scheduleFor("b", ten, nine), "has changed"},
		{"cancelling a schedule that does not exist", w.Record, state.Command{ScheduleSwitchover: &state.ScheduleSwitchover{}}, "no switchover is scheduled"},
		{"beginning a schedule that does not exist", w.Record, state.Command{BeginFailover: &state.BeginFailover{
			Term: w.Record.Term, Failover: state.Failover{Kind: state.KindSwitchover, OldPrimary: "a"}, Scheduled: nine,
		}}, "has changed"},
	} {
		t.Run(rule.name, func(t *testing.T) { reconciletest.WantRefused(t, rule.rec, rule.cmd, rule.because) })
	}
}

func TestAScheduledSwitchoverIsReplacedOrCancelled(t *testing.T) {
	rec, _ := scheduled(t, "b")
	reconciletest.WantRefused(t, rec, scheduleFor("c", ten, time.Time{}), "has changed")

	replace := scheduleFor("c", ten.Add(time.Hour), rec.Scheduled.ID)
	replace.At = nine.Add(time.Minute)
	later := reconciletest.Apply(t, rec, replace)
	if later.Scheduled.To != "c" || !strings.Contains(lastEvent(later), "replaces the switchover to b scheduled for 2026-01-31T10:00:00Z") {
		t.Errorf("%+v: %s", later.Scheduled, lastEvent(later))
	}
	reconciletest.WantRefused(t, later, state.Command{By: "bob", ScheduleSwitchover: rec.Scheduled.Cancel("")}, "has changed")

	none := reconciletest.Apply(t, later, state.Command{By: "bob", ScheduleSwitchover: later.Scheduled.Cancel("")})
	want := "planned info: the switchover to c scheduled for 2026-01-31T11:00:00Z is cancelled; by bob"
	if none.Scheduled != nil || lastEvent(none) != want {
		t.Errorf("%+v: %s", none.Scheduled, lastEvent(none))
	}
}

func TestAScheduledSwitchoverBeginsOnce(t *testing.T) {
	rec, obs := scheduled(t, "c")
	if due := failover.DecideScheduled(rec, obs, ten.Add(-time.Nanosecond)); due != (failover.ScheduledAction{}) {
		t.Fatalf("before its time: %+v", due)
	}
	due := failover.DecideScheduled(rec, obs, ten)
	if due.Begin == nil || due.Cancel != nil {
		t.Fatalf("at its time: %+v", due)
	}
	begin := state.Command{At: ten, By: "b", BeginFailover: due.Begin}
	begun := reconciletest.Apply(t, rec, begin)
	o := begun.Failover
	if begun.Scheduled != nil || o == nil || o.Kind != state.KindSwitchover || o.Target != "c" || !o.StoppingOldPrimary || o.By != "ann" {
		t.Errorf("scheduled %+v, failover %+v", begun.Scheduled, o)
	}
	if got, want := lastEvent(begun), "failover info: switchover in progress (term 2): node a shuts down, then a standby takes over; it was scheduled for 2026-01-31T10:00:00Z"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
	reconciletest.WantRefused(t, begun, begin, "has changed")
	if due := failover.DecideScheduled(begun, obs, ten); due != (failover.ScheduledAction{}) {
		t.Errorf("again: %+v", due)
	}
}

func TestACancelledSwitchoverCannotBeginAnyMore(t *testing.T) {
	rec, obs := scheduled(t, "c")
	due := failover.DecideScheduled(rec, obs, ten)
	none := reconciletest.Apply(t, rec, state.Command{By: "bob", ScheduleSwitchover: rec.Scheduled.Cancel("")})
	_, err := state.Transition(none, state.Command{At: ten, BeginFailover: due.Begin})
	if !errors.Is(err, state.ErrStale) {
		t.Errorf("got %v", err)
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
		{name: "it begins"},
		{name: "it begins if a leader is elected shortly after", late: state.ScheduleGrace},
		{
			name: "it is dropped if a leader is elected long after", late: state.ScheduleGrace + 1,
			dropped: "the cluster had no leader at that time, nor in the 5m0s after it",
		},
		{name: "its target does not answer", to: "b", seen: "b silent", dropped: "node b cannot become the primary: its ramd does not answer"},
		{name: "a primary that does not answer", seen: "a silent", dropped: "the primary a does not answer, but a switchover needs it"},
		{name: "the cluster is paused", prepare: reconciletest.PauseRecord, dropped: "the cluster is paused by ann"},
		{name: "a failover is in progress", prepare: reconciletest.BeginFailover, dropped: "a failover is already in progress"},
		{name: "another node is the primary", prepare: primaryIsB, dropped: "the primary has changed from a to b since"},
		{name: "the target is the primary already", to: "b", seen: "a stopped", prepare: primaryIsB, dropped: "node b is the primary already"},
		{name: "it begins from another primary", to: "c", seen: "a stopped", prepare: primaryIsB},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.SettledWorld(t, "a b c")
			rec := *reconciletest.Apply(t, w.Record, scheduleFor(rule.to, ten, time.Time{}))
			if rule.prepare != nil {
				rule.prepare(&rec)
			}
			obs := reconciletest.Observe(t, w, rule.seen)
			if rec.Primary == "b" {
				b := obs.Nodes["b"]
				b.Report.Server.Senders = sendersFor(&rec)
				obs.Nodes["b"] = b
			}
			due := failover.DecideScheduled(&rec, obs, ten.Add(rule.late))
			if rule.dropped == "" {
				if due.Begin == nil || due.Cancel != nil {
					t.Fatalf("it does not begin: %+v", due.Cancel)
				}
				return
			}
			if due.Begin != nil || due.Cancel == nil || !strings.Contains(due.Cancel.DropReason, rule.dropped) {
				t.Fatalf("%+v", due)
			}
			none := reconciletest.Apply(t, &rec, state.Command{At: ten, By: "b", ScheduleSwitchover: due.Cancel})
			if got := lastEvent(none); none.Scheduled != nil || !strings.HasPrefix(got, "planned warning: the switchover") || !strings.Contains(got, "is dropped; "+due.Cancel.DropReason) {
				t.Errorf("%+v: %s", none.Scheduled, got)
			}
		})
	}
}

// primaryIsB makes b the primary.
func primaryIsB(rec *state.Record) {
	rec.Primary, rec.Term = "b", rec.Term+2
	rec.Sync = state.SyncState{Current: state.SyncSet{K: 1, Members: []string{"c"}}}
}

func TestThePreviewOfAScheduledSwitchoverWarnsOfPresentProblems(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b c")
	p := failover.PreviewScheduled(w.Record, reconciletest.Observe(t, w, "b silent"), "b", ten, nine)
	if p.Refused() || len(p.Warnings) != 1 || !strings.HasPrefix(p.Warnings[0], "it would be refused if it began now: node b cannot become the primary") {
		t.Errorf("%+v", p)
	}
	p = failover.PreviewScheduled(w.Record, reconciletest.Observe(t, w, ""), "x", ten, nine)
	if !p.Refused() || len(p.Warnings) != 0 || !strings.HasPrefix(p.Refusals[0].Message, "there is no node") {
		t.Errorf("%+v", p)
	}
	rec, obs := scheduled(t, "b")
	p = failover.PreviewScheduled(rec, obs, "c", ten, nine)
	if p.Refused() || p.To != "c" || !p.At.Equal(ten) || len(p.Warnings) != 1 || p.Warnings[0] != "the switchover to b scheduled for 2026-01-31T10:00:00Z is replaced" {
		t.Errorf("%+v", p)
	}
}

func TestAScheduledSwitchoverThatWasGivenUpIsTriedAgainForAWhile(t *testing.T) {
	rec, obs := scheduled(t, "c")
	for _, c := range []struct {
		rule            string
		givenUp, at     time.Duration // after its time
		begins, dropped bool
	}{
		{"not at once", 0, 20 * time.Second, false, false},
		{"after a pause", 0, 30 * time.Second, true, false},
		{"at its time, whatever was given up before", -time.Second, 0, true, false},
		{"not for ever", 4 * time.Minute, state.ScheduleGrace + 1, false, true},
	} {
		obs.Postponed = &state.Postponed{At: ten.Add(c.givenUp), Until: ten.Add(c.givenUp + 30*time.Second), Reason: "a transaction runs"}
		due := failover.DecideScheduled(rec, obs, ten.Add(c.at))
		if (due.Begin != nil) != c.begins || (due.Cancel != nil) != c.dropped || c.dropped && due.Cancel.DropReason != "a transaction runs" {
			t.Errorf("%s: %+v", c.rule, due)
		}
	}
}
