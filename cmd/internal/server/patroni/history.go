package patroni

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Switch is a change of the primary. In JSON it is a list of the timeline that ended, the position in bytes at which it
// ended, the reason, the time, and the name of the new primary.
type Switch [5]any

// History returns the response to GET /history: the latest changes of the primary, oldest first.
func (f Facts) History() []Switch {
	history := []Switch{}
	for _, d := range f.record().Decisions {
		i := slices.IndexFunc(d.Input.Nodes, func(n state.Candidate) bool { return n.Node == d.Decision.Chosen })
		if i < 0 || d.Decision.Chosen == d.Input.OldPrimary.Node {
			continue // the primary stayed the same, and so did its timeline
		}
		chosen := d.Input.Nodes[i]
		history = append(history, Switch{
			chosen.Timeline, uint64(chosen.LSN), fmt.Sprintf("%s: %s", d.Input.Kind, d.Decision.Reason),
			d.At.UTC().Format(time.RFC3339Nano), chosen.Node,
		})
	}
	return history
}
