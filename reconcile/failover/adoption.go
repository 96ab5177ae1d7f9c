package failover

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// HasSteppedDown reports whether an adopted primary has stopped, and stays stopped so that a standby can replace it.
// Until the cluster has a system identifier, the primary's agent must confirm this. Afterwards no confirmation is
// required: the agent does not start the server without a permit, and a restarted agent would not repeat the
// confirmation.
func HasSteppedDown(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	r := view.Report
	confirmed := rec.SystemID != 0 || r.HasFinished(assigned)
	stopped := view.Idle(assigned) && r.Server.State == pg.ServerStopped
	return assigned.StepsDown() && stopped && confirmed
}

// replaceAdoptedPrimary begins the second half of a switchover, once the primary of a newly adopted cluster has stepped
// down. It does nothing if the standby named in the spec is not running, or if the primary was not shut down cleanly.
// The primary is then restarted. The zero NextAction leaves the decision to the caller.
func replaceAdoptedPrimary(rec *state.Record, obs state.Observed) NextAction {
	primary := rec.Primary
	// Without a current report, the stopped primary could be taken for a failed one.
	if assigned := rec.Assignments[primary]; assigned.StepsDown() && rec.SystemID != 0 {
		stale := obs.Nodes[primary].Freshness(assigned) == state.Stale
		if AwaitingFirstReport(rec, obs, primary) || stale {
			return NextAction{WaitingFor: fmt.Sprintf("ramd on node %s has yet to report whether PostgreSQL has stopped", primary)}
		}
	}
	if !HasSteppedDown(rec, obs) {
		return NextAction{}
	}
	stopped := obs.Nodes[primary].Report.Data
	successor := rec.Assignments[primary].Adoption().SwitchoverTo
	if AwaitingFirstReport(rec, obs, successor) {
		return NextAction{WaitingFor: fmt.Sprintf("ramd on node %s has yet to report to this leader", successor)}
	}
	view := obs.Nodes[successor]
	successorIsStandby := view.Running() && view.Report.Server.Recovery
	if stopped.ControlState != "shut down" || !successorIsStandby {
		return NextAction{}
	}
	next := begin(rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseChoose, OldPrimary: rec.Primary, Target: successor,
		Reason: fmt.Sprintf("the spec makes node %s the primary when the cluster is adopted", successor),
	})
	for i := range next.Assignments {
		if a := &next.Assignments[i]; a.Node != rec.Primary && a.HoldsData() {
			// Without the shutdown checkpoint on a standby, the old primary would be chosen again.
			a.Duty.Replay.CatchUpTo = stopped.Checkpoint
		}
	}
	return NextAction{Begin: next}
}
