package status_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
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

func TestAFailoverIsLosslessOnlyIfItsDecisionProvesIt(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for name, c := range map[string]struct {
		decision             state.Decision
		acceptLoss, lossless bool
	}{
		"a quorum":         {decision: state.Decision{Grounds: promotion.Quorum}, lossless: true},
		"a cold start":     {decision: state.Decision{Grounds: promotion.Quorum, Warning: "a snapshot"}},
		"unproven WAL":     {decision: state.Decision{Grounds: promotion.OwnWAL, PossibleLoss: "any writes"}},
		"an accepted loss": {decision: state.Decision{Grounds: promotion.OwnWAL}, acceptLoss: true},
		"asynchronous":     {decision: state.Decision{Grounds: promotion.ExpiredLease}},
		"consent":          {decision: state.Decision{Grounds: promotion.Consent}},
		"no grounds":       {},
	} {
		rec := *w.Record
		obs := w.Observed()
		rec.Events = []state.Event{{Seq: 1, Kind: state.EventFailover, At: obs.Now}, {Seq: 2, Kind: state.EventPrimary}}
		rec.Decisions = []state.DecisionRecord{
			{Event: 2, Input: state.FailoverInput{AcceptLoss: c.acceptLoss}, Decision: c.decision},
			{Event: 9, Decision: state.Decision{Grounds: promotion.ShutdownCheckpoint}}, // a later switchover
		}
		got := status.Of(&rec, obs, planner.Plan{}, status.RaftStatus{}).RecentFailover
		if got.Lossless != c.lossless || got.PossibleLoss != c.decision.PossibleLoss {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
