package status

import (
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

func TestAFailoverIsLosslessOnlyIfItsDecisionProvesIt(t *testing.T) {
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
		rec := &state.Record{
			Events: []state.Event{{Seq: 1, Kind: state.EventFailover}, {Seq: 2, Kind: state.EventPrimary}},
			Decisions: []state.DecisionRecord{
				{Event: 2, Input: state.FailoverInput{AcceptLoss: c.acceptLoss}, Decision: c.decision},
				{Event: 9, Decision: state.Decision{Grounds: promotion.ShutdownCheckpoint}}, // a later switchover
			},
		}
		got := recentFailover(rec, rec.Events[0].At)
		if got.Lossless != c.lossless || got.PossibleLoss != c.decision.PossibleLoss {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
