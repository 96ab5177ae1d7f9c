package failover

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// priorityOf returns the Candidate.Priority of a node. In a passive site, only two kinds of nodes are eligible: the one
// that an operator has requested, and a member of a sync set that still applies. The latter may be the only node with
// an acknowledged write, until the site that has just become active confirms commits itself.
func priorityOf(rec *state.Record, n spec.Node) int {
	requested := rec.Failover != nil && rec.Failover.Target == n.Name
	if !rec.Passive(n.Name) || requested || mayHaveConfirmed(rec, n.Name) {
		return n.Priority
	}
	return 0
}

// mayHaveConfirmed reports whether a node is a member of a sync set that still applies.
func mayHaveConfirmed(rec *state.Record, node string) bool {
	return slices.ContainsFunc(rec.Sync.All(), func(s state.SyncSet) bool { return slices.Contains(s.Members, node) })
}
