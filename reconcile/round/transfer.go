package round

import (
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// Transfer is a move of the Raft leadership to a better leader.
type Transfer struct {
	To     string
	Reason string
	// LeavesZone is the result of failover.MustLeaveZone.
	LeavesZone bool
}

// moveLeadership transfers the Raft leadership if another voter would be a better leader. A successful transfer
// ends the round, because this node no longer leads.
func (r *round) moveLeadership() outcome {
	if !r.driver.MayTransfer() {
		return proceed
	}
	rec := r.driver.Record()
	if rec.Spec == nil {
		return proceed
	}
	transfer, found := nextLeader(rec, r.driver.Observed(), r.driver.ReadyToDecide())
	if found && r.driver.Transfer(transfer) {
		return end
	}
	return proceed
}

// nextLeader returns the transfer of the Raft leadership that should happen now, if any. A better leader is mainly one
// that is less likely to be lost together with the primary, because the failover would then wait for an election.
// readyToDecide is set once the members have had time to report to this leader.
func nextLeader(rec *state.Record, obs state.Observed, readyToDecide bool) (t Transfer, found bool) {
	to := failover.BetterLeader(rec, obs)
	if to == "" {
		return Transfer{}, false
	}
	// The target must have reported its latest assignment.
	if !obs.Nodes[to].HasReceived(rec.Assignments[to]) {
		// A primary that has just failed still counts as reachable. Raft accepts no command until a transfer to that node
		// has timed out, which would delay the end of the failover.
		return Transfer{}, false
	}
	t = Transfer{To: to, LeavesZone: failover.MustLeaveZone(rec, obs)}
	// This move cannot wait for the end of a pause or a run, because the request that ends either may not arrive. It waits
	// only for current reports.
	if readyToDecide && readiness.APIIsBlocked(obs, obs.Leader) {
		t.Reason = "another node cannot connect to the API port of this node"
		return t, true
	}
	if rec.Pause != nil {
		return Transfer{}, false
	}
	if obs.PoorlyConnected(rec, obs.Leader) {
		t.Reason = "the network of this node loses or delays packets"
		return t, true
	}
	// The remaining moves only prepare for a failure, so they wait until the cluster is idle. A run that waits for a
	// maintenance window counts as idle. LeavesZone is the exception: commits wait until the leadership has left the
	// primary's zone.
	runIsActive := rec.Run != nil && rec.Run.Window == nil
	isIdle := readyToDecide && !runIsActive
	if !isIdle && !t.LeavesZone {
		return Transfer{}, false
	}
	t.Reason = "that node is further from the primary"
	return t, true
}
