package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// release returns the next action for a server that is being released. Afterwards the agent never starts, stops or
// configures the server again. Preparing the release requires a running server, so a stopped one is first started under
// ram.
func release(a state.Assignment, host HostState) Action {
	switch {
	case host.ReleasedTo != "", host.Server.State == pg.ServerStarting, host.Server.State == pg.ServerStopping:
		// The release is complete, or the server is between two states.
		return Action{}
	case host.Data.State != pg.DirCluster:
		return Action{Kind: ActFail, Step: state.StepRelease, Reason: "the data directory is missing: restore it"}
	case host.ReleaseFailed != "" && host.Server.State == pg.ServerRunning:
		return Action{
			Kind: ActFail, Step: state.StepRelease,
			Reason: "PostgreSQL is still managed by ramd, because it failed to start " +
				"on its own: " + host.ReleaseFailed + "; correct that, and run ramctrl spec release again",
		}
	case host.Server.State == pg.ServerStopped && !host.ReleasePrepared:
		return startServer(a, host)
	case host.Server.State == pg.ServerStopped && a.Role() == state.RolePrimary && !host.mayStart(a):
		return Action{} // an operator may have promoted another server, which only the leader can detect
	}
	return Action{Kind: ActRelease, Step: state.StepRelease, Reason: "the server is being released"}
}
