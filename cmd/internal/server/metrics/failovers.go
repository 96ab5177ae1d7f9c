package metrics

import (
	"maps"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Failovers counts changes of the primary. The record has only the latest ones, so their number would not grow for ever.
type Failovers struct {
	started time.Time

	mu      sync.Mutex // guards what follows
	last    uint64     // the event of the latest decision that was counted
	counted map[state.FailoverKind]uint64
}

// NewFailovers returns a counter for those that follow a time, that of the start of ramd.
func NewFailovers(started time.Time) *Failovers {
	return &Failovers{started: started, counted: map[state.FailoverKind]uint64{}}
}

// Count counts those that are new among the decisions of a record, and returns how many there were, by kind. It may be called
// concurrently.
func (f *Failovers) Count(decisions []state.DecisionRecord) map[state.FailoverKind]uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range decisions {
		if d.Event <= f.last {
			continue
		}
		f.last = d.Event
		if d.At.After(f.started) && d.Decision.Chosen != d.Input.OldPrimary.Node {
			f.counted[d.Input.Kind]++
		}
	}
	return maps.Clone(f.counted)
}
