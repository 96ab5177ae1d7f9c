package operator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/state"
)

// EventService reads the event log.
type EventService struct {
	store statestore.Store
}

// defaultEvents is how many events are returned if the request has no limit.
const defaultEvents = 200

// Events implements api.EventService. If there is no event after the given one yet, it waits for one.
func (s *EventService) Events(
	ctx context.Context, after uint64, limit int, wait time.Duration,
) (api.EventsResponse, error) {
	if limit <= 0 {
		limit = defaultEvents
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		changed := s.store.Changed()
		events := eventsAfter(s.store.Record(), after, limit)
		if len(events) > 0 {
			return api.EventsResponse{Events: slices.Clone(events), Last: events[len(events)-1].Seq}, nil
		}
		select {
		case <-ctx.Done():
			return api.EventsResponse{Events: []state.Event{}, Last: after}, nil
		case <-changed:
		}
	}
}

// eventsAfter returns up to limit events that follow number after, or the latest ones if after is zero.
func eventsAfter(rec *state.Record, after uint64, limit int) []state.Event {
	i, _ := slices.BinarySearchFunc(rec.Events, after+1, func(e state.Event, seq uint64) int {
		return cmp.Compare(e.Seq, seq)
	})
	events := rec.Events[i:]
	if after == 0 && len(events) > limit {
		events = events[len(events)-limit:]
	}
	return events[:min(len(events), limit)]
}
