package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// restoreCluster returns the next action of a node whose server a restore of the cluster stops, or whose data it
// replaces. decided is false if the node acts as usual.
func restoreCluster(a state.Assignment, host HostState) (action Action, decided bool) {
	const replaced = "the restore of the cluster is committed"
	// A node swaps if the committed restore has a staged copy for it, which is not its data directory yet. A fenced
	// primary only has to stay stopped.
	swaps := AwaitsRestoredData(a, host.Data)
	stopped := host.Server.State == pg.ServerStopped
	switch {
	case !swaps && !a.Fenced():
		return Action{}, false
	case swaps && stopped:
		return Action{Kind: ActActivate, Step: state.StepRestore, Reason: replaced}, true
	case stopped, host.Server.State == pg.ServerUnknown:
		// The zero Action with decided set keeps the ordinary rules from starting the server.
		return Action{}, true
	case swaps:
		// Its data is discarded, so it needs no clean shutdown.
		return Action{Kind: ActAbandon, Step: state.StepRestore, Reason: replaced}, true
	}
	return Action{Kind: ActFence, Step: state.StepRestore, Reason: "the cluster is being restored"}, true
}
