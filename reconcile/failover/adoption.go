package failover

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// HasSteppedDown reports whether the primary of an existing cluster that ram adopts has stopped, and stays stopped so
// that the standby which the spec names can replace it.
func HasSteppedDown(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	if !assigned.StepsDown() {
		return false
	}
	stopped := view.Idle(assigned) && view.Report.Server.State == pg.ServerStopped
	if !stopped {
		return false
	}
	if rec.SystemID != 0 {
		// Once the cluster has a system identifier, the agent does not start the server without a permit. No
		// confirmation is required then, and a restarted agent would not repeat it.
		return true
	}
	// The agent must confirm that it leaves the server stopped.
	return view.Report.HasFinished(assigned)
}

// replaceAdoptedPrimary begins the second half of a switchover, once the primary of a newly adopted cluster has stepped
// down. It returns the zero NextAction if no such switchover is due or possible. The caller then decides, and restarts
// a primary that has stopped.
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
	if stopped.ControlState != "shut down" {
		return NextAction{} // without a clean shutdown, the successor may lack the last writes
	}
	view := obs.Nodes[successor]
	successorIsStandby := view.Running() && view.Report.Server.Recovery
	if !successorIsStandby {
		return NextAction{}
	}
	// The primary has shut down already, so the switchover skips that phase, and the standbys are assigned to
	// disconnect at once.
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
