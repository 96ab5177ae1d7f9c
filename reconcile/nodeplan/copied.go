package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// isCopied reports whether a stopped standby has a copied data directory, one that this node's ramd did not create, and
// the leader has not decided to replace that directory.
func isCopied(a state.Assignment, host HostState) bool {
	if a.Role() != state.RoleStandby {
		return false
	}
	if a.Restore() != nil || a.Data.Replaces != state.ReplacesOwn {
		return false // the leader has assigned a restore or a clone that replaces the directory
	}
	return host.Data.Copied && !host.Data.Rewinding && host.Server.State == pg.ServerStopped
}

// leaveCopied returns the next action for a copied data directory. The directory may lack commits that this node has
// acknowledged, or have writes of its own, so it is neither started nor rewound. The leader reports it.
func leaveCopied(a state.Assignment) Action {
	if !a.Data.CatchingUp() || a.Detached() {
		return Action{}
	}
	// With this state, a leader of ram 0.2 waits for the node to start the directory.
	return Action{Kind: ActFail, Step: state.StepStart, Reason: state.DescribeCopiedData(a.Node)}
}
