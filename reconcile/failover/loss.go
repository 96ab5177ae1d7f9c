package failover

import (
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// MayHaveLost reports whether a node may have acknowledged writes that the present primary lacks. Since the
// node was last chosen as the primary, each choice of another one must have rested on the promises of a
// sync quorum otherwise.
func MayHaveLost(rec *state.Record, node string) bool {
	for _, d := range slices.Backward(rec.Decisions) {
		switch in, decision := d.Input, d.Decision; {
		case in.AcceptLoss, decision.PossibleLoss != "", !syncQuorumInForce(slices.Concat(in.SyncSets, in.PreviousSyncSets)):
			return true
		case in.OldPrimary.Node == node && decision.Chosen != node:
			return false // it was the primary until then
		}
	}
	return true
}
