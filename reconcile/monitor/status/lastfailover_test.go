package status_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestTheStatusShowsAFailoverForADay(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	began := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	rec := *w.Record
	rec.Events = []state.Event{
		{Kind: state.EventFailover, At: began, Node: "b", Reason: "it has crashed"},
		{Kind: state.EventFailover, At: began, Node: "c", Reason: "a later event of the same failover"},
		{Kind: state.EventPrimary, Node: "c"},
		{Kind: state.EventFailover, At: began.Add(time.Minute), Node: "c", Reason: "a switchover", Planned: true},
		{Kind: state.EventFailover, Node: "c", Reason: "a later event of the switchover"},
		{Kind: state.EventPrimary, Node: "a", Planned: true},
	}
	for age, want := range map[time.Duration]*status.RecentFailover{
		time.Hour:      {At: began, OldPrimary: "b", Reason: "it has crashed"},
		25 * time.Hour: nil,
	} {
		obs := w.Observed()
		obs.Now = began.Add(age)
		if diff := cmp.Diff(want, status.Of(&rec, obs, planner.Plan{}, status.RaftStatus{}).RecentFailover); diff != "" {
			t.Errorf("after %s: %s", age, diff)
		}
	}
}
