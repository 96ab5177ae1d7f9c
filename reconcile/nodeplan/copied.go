package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// isCopied reports whether the data directory of a standby was put there by somebody else, and nobody has decided yet that a new copy
// replaces it.
func isCopied(a state.Assignment, host HostState) bool {
	return a.Role == state.RoleStandby && host.Data.Copied && !host.Data.Rewinding && host.Server.State == pg.ServerStopped && a.Restore == nil && !a.ReplacesCopy
}

// useCopy returns the next action towards such a data directory. It may lack commits that this node has acknowledged, so it waits until
// the leader knows that it has to catch up, and has no part in a failover.
func useCopy(a state.Assignment) Action {
	if !a.CatchingUp || a.Detached() {
		return Action{}
	}
	return Action{Kind: ActUseCopy, Step: state.StepStart, Reason: "the data directory is pre-seeded with this cluster's data"}
}
