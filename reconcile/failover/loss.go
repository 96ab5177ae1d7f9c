package failover

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// MayHaveLost reports whether a node may have acknowledged writes that the current primary lacks. It examines each
// choice of a primary since the node was last the primary, beginning with the latest. It returns false only if in all
// of them every commit had waited for synchronous standbys, no loss was permitted, and the standbys' positions could be
// trusted.
func MayHaveLost(rec *state.Record, node string) bool {
	for _, d := range slices.Backward(rec.Decisions) {
		in := d.Input
		decision := d.Decision
		switch {
		case in.AcceptLoss, decision.PossibleLoss != "":
			return true // the choice permitted a loss
		case !state.Synchronous(slices.Concat(in.SyncSets, in.PreviousSyncSets)):
			return true // some commits had waited for no standby
		case anyColdStart(in):
			// A standby had not streamed since its ramd started, so its disks may come from an older snapshot, and lack
			// writes that it acknowledged.
			return true
		case in.OldPrimary.Node == node && decision.Chosen != node:
			return false // this choice replaced the node, so earlier choices do not concern its writes
		}
	}
	return true // the decision that replaced the node is not stored
}
