package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// isPreseeded reports whether a standby has a pre-seeded data directory that the leader has not decided to replace.
func isPreseeded(a state.Assignment, host HostState) bool {
	unusedCopy := host.Data.Copied && !host.Data.Rewinding && host.Server.State == pg.ServerStopped
	replaced := a.Restore() != nil || a.Data.Replaces != state.ReplacesOwn
	return a.Role() == state.RoleStandby && unusedCopy && !replaced
}

// usePreseeded returns the next action for a pre-seeded data directory. The directory may lack commits that this node has
// acknowledged, so it is used only after the leader has set DataCatchingUp, and never during a failover.
func usePreseeded(a state.Assignment) Action {
	if !a.Data.CatchingUp() || a.Detached() {
		return Action{}
	}
	return Action{Kind: ActUsePreseeded, Step: state.StepStart, Reason: "the data directory is pre-seeded with this cluster's data"}
}
