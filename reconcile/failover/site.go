package failover

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// priorityOf returns the Candidate.Priority of a node. A node in a passive site (one without the primary) gets zero, so
// that it is never chosen, unless an operator has requested it or it may have confirmed commits.
func priorityOf(rec *state.Record, n spec.Node) int {
	if !rec.Passive(n.Name) {
		return n.Priority
	}
	if rec.Failover != nil && rec.Failover.Target == n.Name {
		return n.Priority // an operator has requested the node
	}
	if mayHaveConfirmed(rec, n.Name) {
		// The node's site has just become passive. Until the new active site confirms commits itself, this may be the
		// only node with an acknowledged write.
		return n.Priority
	}
	return 0
}

// mayHaveConfirmed reports whether a node is a member of a sync set that still applies.
func mayHaveConfirmed(rec *state.Record, node string) bool {
	return slices.ContainsFunc(rec.Sync.All(), func(s state.SyncSet) bool { return slices.Contains(s.Members, node) })
}
