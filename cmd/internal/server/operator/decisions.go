package operator

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// Decision implements api.FailoverService. During a failover, it returns the decision that would be made now.
func (s *FailoverService) Decision(_ context.Context, event uint64) (api.DecisionResponse, error) {
	rec := s.store.Record()
	begun := failoverBefore(rec, rec.LastEvent)
	wantsLatest := event == 0 || (begun != nil && begun.Seq == event)
	if rec.Failover != nil && wantsLatest {
		in := failover.GatherInput(rec, s.leader.Observed())
		d := state.DecisionRecord{At: time.Now().UTC(), Input: in, Decision: failover.ChoosePrimary(in)}
		return api.DecisionResponse{DecisionRecord: d, Began: begun}, nil
	}
	if d, ok := decisionOf(rec, event); ok {
		return api.DecisionResponse{DecisionRecord: d, Began: failoverBefore(rec, d.Event)}, nil
	}
	return api.DecisionResponse{}, api.Errorf(http.StatusNotFound, "%s", noDecision(rec, event))
}

// decisionOf returns the choice of a primary that an event reports. For an event that began a failover, it returns the
// choice that completed that failover. Event zero means the latest choice.
func decisionOf(rec *state.Record, event uint64) (state.DecisionRecord, bool) {
	if n := len(rec.Decisions); event == 0 && n > 0 {
		return rec.Decisions[n-1], true
	}
	beginsFailover := slices.ContainsFunc(rec.Events, func(e state.Event) bool {
		return e.Seq == event && e.Kind == state.EventFailover
	})
	for _, d := range rec.Decisions {
		isReported := event > 0 && d.Event == event
		completesFailover := beginsFailover && d.Event > event
		if isReported || completesFailover {
			return d, true
		}
	}
	return state.DecisionRecord{}, false
}

// failoverBefore returns the latest event up to seq that began a failover; nil if it is no longer retained.
func failoverBefore(rec *state.Record, seq uint64) *state.Event {
	for _, e := range slices.Backward(rec.Events) {
		if e.Kind == state.EventFailover && e.Seq <= seq {
			return &e
		}
	}
	return nil
}

// noDecision explains why there is no choice of a primary for an event.
func noDecision(rec *state.Record, event uint64) string {
	switch {
	case len(rec.Decisions) == 0 && rec.Primary != "":
		return "node " + rec.Primary + " has been the primary since the cluster was set up: there was no failover or switchover yet"
	case len(rec.Decisions) == 0:
		return "no primary has been chosen yet: the first node in the spec will be the initial primary"
	}
	var known []string
	for _, d := range rec.Decisions {
		known = append(known, strconv.FormatUint(d.Event, 10))
	}
	return "event " + strconv.FormatUint(event, 10) + " is not about the choice of a primary, or is no longer " +
		"retained: use one of " + strings.Join(known, ", ")
}
