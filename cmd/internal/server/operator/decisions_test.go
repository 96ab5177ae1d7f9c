package operator

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

// twoFailovers returns a record with two failovers. They began with events 10 and 20, and a primary was chosen with
// events 12 and 23.
func twoFailovers() *state.Record {
	rec := &state.Record{LastEvent: 30}
	for seq := uint64(8); seq <= 30; seq++ {
		e := state.Event{Seq: seq, Kind: state.EventStep}
		switch seq {
		case 10, 20:
			e.Kind = state.EventFailover
		case 12, 23:
			e.Kind = state.EventPrimary
			rec.Decisions = append(rec.Decisions, state.DecisionRecord{Event: seq})
		}
		rec.Events = append(rec.Events, e)
	}
	return rec
}

func TestDecisionOfAnEvent(t *testing.T) {
	for _, rule := range []struct {
		name        string
		event, want uint64 // a zero want means no decision
		begun       uint64
	}{
		{"the latest", 0, 23, 20},
		{"the choice itself", 12, 12, 10},
		{"the failover that caused the event", 10, 12, 10},
		{"a later failover", 20, 23, 20},
		{"an unrelated event", 15, 0, 0},
		{"an unknown event", 99, 0, 0},
	} {
		t.Run(rule.name, func(t *testing.T) {
			rec := twoFailovers()
			d, found := decisionOf(rec, rule.event)
			if found != (rule.want != 0) || d.Event != rule.want {
				t.Fatalf("found %t, event %d", found, d.Event)
			}
			if !found {
				return
			}
			if e := failoverBefore(rec, d.Event); e == nil || e.Seq != rule.begun {
				t.Errorf("the failover began with %+v", e)
			}
		})
	}
}

func TestMissingDecisionIsExplained(t *testing.T) {
	if got := noDecision(twoFailovers(), 15); !strings.HasSuffix(got, "use one of 12, 23") {
		t.Error(got)
	}
	if _, found := decisionOf(&state.Record{}, 0); found {
		t.Error("a cluster that has chosen no primary has a decision")
	}
	if got := noDecision(&state.Record{}, 0); !strings.HasPrefix(got, "no primary has been chosen yet") {
		t.Error(got)
	}
	if got := noDecision(&state.Record{Primary: "a"}, 0); !strings.HasPrefix(got, "node a has been the primary since the cluster was set up") {
		t.Error(got)
	}
	old := twoFailovers()
	old.Events = old.Events[5:] // the cluster state keeps a limited number
	if e := failoverBefore(old, 12); e != nil {
		t.Errorf("got %+v for a failover that is no longer retained", e)
	}
}
