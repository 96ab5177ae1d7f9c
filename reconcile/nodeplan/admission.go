package nodeplan

import (
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// WantedAdmission returns the admission that a server must have. A primary is closed while a logical consumer could miss its
// commits.
func WantedAdmission(a state.Assignment, host HostState) state.Admission {
	switch {
	case !a.MustPrepareSlots(host.Server, max(host.Server.LSN, host.Data.Checkpoint)):
		return state.AdmissionOpen
	case host.Refusal != "":
		// The server's position and slots are unknown, which is no reason to open or to close it.
		return host.Admission()
	}
	return state.AdmissionClosed
}

// Admission returns the admission of a running server.
func (h HostState) Admission() state.Admission {
	if h.Refusal != "" {
		return pgconf.WrittenAdmission(h.Files)
	}
	return pgconf.LoadedAdmission(h.Server)
}

// promote returns the action that promotes a standby.
func promote(a state.Assignment, host HostState) Action {
	return Action{
		Kind: ActPromote, Step: state.StepFailover, Reason: "this node is the new primary",
		Admission: WantedAdmission(a, host),
	}
}

// prepareSlots returns the next action for a running primary that must stay closed.
func prepareSlots(a state.Assignment, host HostState) Action {
	if len(a.Upgrade().MissingSlots(host.Server)) > 0 {
		return Action{Kind: ActCarrySlots, Step: state.StepUpgrade, Reason: "pg_upgrade has discarded the logical slots"}
	}
	return Action{Kind: ActSkipWAL, Step: state.StepFailover, Reason: "a logical consumer may be ahead of this node"}
}
