package metrics

import (
	"maps"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Failovers counts changes of the primary. The cluster state retains only the latest changes, so their number there
// cannot serve as a monotonic counter.
type Failovers struct {
	started time.Time

	mu      sync.Mutex // guards the fields below
	last    uint64     // the event of the latest decision that was counted
	counted map[state.FailoverKind]uint64
}

// NewFailovers returns a counter of the changes after started, the start time of ramd.
func NewFailovers(started time.Time) *Failovers {
	return &Failovers{started: started, counted: map[state.FailoverKind]uint64{}}
}

// Count adds the decisions that it has not seen before, and returns the totals by kind. It is safe for concurrent use.
func (f *Failovers) Count(decisions []state.DecisionRecord) map[state.FailoverKind]uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range decisions {
		if d.Event <= f.last {
			continue
		}
		f.last = d.Event
		// A failover that chooses the old primary again is no change of the primary.
		if d.At.After(f.started) && d.Decision.Chosen != d.Input.OldPrimary.Node {
			f.counted[d.Input.Kind]++
		}
	}
	return maps.Clone(f.counted)
}
