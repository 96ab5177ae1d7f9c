package leader

import (
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// nodeReports holds the latest report of every node. Each leadership begins without any reports.
type nodeReports struct {
	// unreachableAfter is the time without a report after which a node counts as unreachable.
	unreachableAfter time.Duration
	since            time.Time     // when this leadership began
	changed          chan struct{} // wakes the leader; holds at most one value and is never closed

	mu     sync.Mutex
	latest map[string]receivedReport // by node; guarded by mu
	// senders uses times relative to the start of this leadership; guarded by mu.
	senders state.WALSenders
}

type receivedReport struct {
	report state.Report
	at     time.Time
}

func newNodeReports(unreachableAfter time.Duration) *nodeReports {
	return &nodeReports{
		unreachableAfter: unreachableAfter, since: time.Now(),
		changed: make(chan struct{}, 1), latest: map[string]receivedReport{},
	}
}

// add stores a report, and wakes the leader if the report may change a decision.
func (n *nodeReports) add(r state.Report, at time.Time) {
	n.mu.Lock()
	before, known := n.latest[r.Node]
	n.latest[r.Node] = receivedReport{r, at}
	n.senders.Add(r, at.Sub(n.since))
	n.mu.Unlock()
	if !known || at.Sub(before.at) > n.unreachableAfter || state.Significant(before.report, r) {
		n.wake()
	}
}

// of returns the latest report of a node, which is empty if there was none.
func (n *nodeReports) of(node string) state.Report {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latest[node].report
}

// wake starts a round of the leader's loop.
func (n *nodeReports) wake() {
	select {
	case n.changed <- struct{}{}:
	default:
	}
}

// observed returns the observed state of all members. Reports from an incarnation that is no longer a member are
// omitted. For a node that has not reported, SinceReport counts from the start of this leadership.
func (n *nodeReports) observed(rec *state.Record, now time.Time) state.Observed {
	n.mu.Lock()
	defer n.mu.Unlock()
	obs := state.Observed{Nodes: make(map[string]state.NodeView, len(rec.Members))}
	for name, m := range rec.Members {
		view := state.NodeView{SinceReport: now.Sub(n.since)}
		if received, ok := n.latest[name]; ok && received.report.Incarnation == m.Incarnation {
			age := now.Sub(received.at)
			view = state.NodeView{Report: received.report, Reported: true, Reachable: age <= n.unreachableAfter, SinceReport: age}
		}
		view.NotSentWALFor = n.senders.MissingFor(name, rec.Primary, now.Sub(n.since))
		view.CatchUpLSN, view.NewlyWritable = n.senders.CatchUpLSN(name, rec.Primary), n.senders.NewlyWritable(name)
		obs.Nodes[name] = view
	}
	return obs
}
