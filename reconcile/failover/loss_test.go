package failover_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

func TestMayHaveLost(t *testing.T) {
	quorum := []state.SyncSet{{K: 1, Members: []string{"b", "c"}}}
	replaced := func(old, chosen string, sets []state.SyncSet) state.DecisionRecord {
		return state.DecisionRecord{
			Input:    state.FailoverInput{OldPrimary: state.OldPrimary{Node: old}, SyncSets: sets},
			Decision: state.Decision{Chosen: chosen},
		}
	}
	byOperator := replaced("b", "c", quorum)
	byOperator.Input.AcceptLoss = true
	lossy := replaced("a", "b", quorum)
	lossy.Decision.PossibleLoss = "the last writes"
	for _, c := range []struct {
		rule string
		list []state.DecisionRecord
		lost bool
	}{
		{"no loss after a failover with a sync quorum", []state.DecisionRecord{replaced("a", "b", quorum)}, false},
		{"no loss after two failovers with a sync quorum", []state.DecisionRecord{replaced("a", "b", quorum), replaced("b", "c", quorum)}, false},
		{"possible loss in async mode", []state.DecisionRecord{replaced("a", "b", nil)}, true},
		{"possible loss if the decision records it", []state.DecisionRecord{lossy}, true},
		{"possible loss if an operator accepted it later", []state.DecisionRecord{replaced("a", "b", quorum), byOperator}, true},
		{"earlier failovers do not matter", []state.DecisionRecord{replaced("b", "a", nil), replaced("a", "b", quorum)}, false},
		{"possible loss if the decisions are no longer recorded", nil, true},
	} {
		t.Run(c.rule, func(t *testing.T) {
			if got := failover.MayHaveLost(&state.Record{Decisions: c.list}, "a"); got != c.lost {
				t.Errorf("MayHaveLost = %v, want the opposite", got)
			}
		})
	}
}
