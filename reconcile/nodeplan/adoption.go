package nodeplan

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// isLateAdoption reports whether a node of an already managed cluster has an externally created standby that ramd has yet
// to restart. An assignment for a clone has no Adoption.
func isLateAdoption(a state.Assignment, host HostState) bool {
	assigned := a.Adoption() != nil && a.SystemID != 0 && a.Role() == state.RoleStandby
	dataNotAdopted := host.Data.State == pg.DirCluster && host.Data.Generation < a.Data.Generation
	return assigned && dataNotAdopted && !host.Server.Guarded
}

// adopt returns the next action to adopt an externally started server. The server's data directory is never initialized
// or replaced. If the server does not start with ramd's configuration, it is restarted once with its original
// configuration; a later stop is assumed to be deliberate. begun is set if ramd has begun to restart the server, in
// which case the ordinary actions apply.
func adopt(a state.Assignment, host HostState) (next Action, begun bool) {
	fail := func(reason string) (Action, bool) {
		return Action{Kind: ActFail, Step: state.StepAdopt, Reason: reason}, false
	}
	stopped := host.Server.State == pg.ServerStopped
	switch {
	case host.Data.State != pg.DirCluster:
		return fail("the data directory that bootstrap.existing describes is missing: restore it, or correct data_dir")
	case host.AdoptionFailed != "" && !host.RolledBack:
		return Action{Kind: ActRollBack, Step: state.StepAdopt, Reason: host.AdoptionFailed}, false
	case host.AdoptionFailed != "" && stopped:
		return fail("PostgreSQL has its previous configuration and is not running: start it as you did before. " +
			"It did not start with the configuration of the spec: " + host.AdoptionFailed)
	case host.AdoptionFailed != "":
		return fail("PostgreSQL runs as it did before, because it did not start with the configuration of " +
			"the spec: " + host.AdoptionFailed + "; correct that, and run ramctrl apply")
	}
	if reason := OtherRole(a, host); reason != "" {
		return fail(reason)
	}
	switch {
	case host.Data.Generation >= a.Data.Generation:
		// ActAdopt has recorded the assigned generation in the data directory.
		return Action{}, true
	case stopped:
		return fail("PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it")
	case host.Refusal != "":
		return fail("ramd cannot log in to the running PostgreSQL: " + host.Refusal)
	case host.Server.State == pg.ServerUnresponsive:
		return fail("PostgreSQL does not respond to ramd, which must log in to adopt it: check its log")
	case host.Server.State != pg.ServerRunning:
		return Action{}, false // it is starting or stopping
	}
	return Action{
		Kind: ActAdopt, Step: state.StepAdopt,
		Reason: "the spec has bootstrap.existing, and ramd did not start this server",
	}, false
}

// OtherRole returns why a server must not be adopted: it was promoted, or made a standby, after the leader assigned its
// role. It is empty if the server has the assigned role.
func OtherRole(a state.Assignment, host HostState) string {
	queryable := host.Server.State == pg.ServerRunning && host.Refusal == ""
	runsAsPrimary := queryable && !host.Server.Recovery
	runsAsStandby := queryable && host.Server.Recovery
	// The signal file and the running server can disagree. Either is enough to leave the server untouched.
	seemsPrimary := !host.Data.Standby || runsAsPrimary
	seemsStandby := host.Data.Standby || runsAsStandby
	switch {
	case a.Role() == state.RoleStandby && seemsPrimary:
		return fmt.Sprintf("PostgreSQL is a primary now, but was to be adopted as a standby of %s: ram leaves it "+
			"untouched. Decide which of the two has the right data, and remove the other node from the spec",
			upstreamName(a))
	case a.Role() == state.RolePrimary && seemsStandby:
		return "PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. " +
			"Make it the primary again, as you did before"
	}
	return ""
}

func upstreamName(a state.Assignment) string {
	if a.Upstream() == nil {
		return "another node"
	}
	return "node " + a.Upstream().Node
}
