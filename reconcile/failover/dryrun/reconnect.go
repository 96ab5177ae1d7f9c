package dryrun

import (
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// ReconnectTimeout is how long a switchover waits while AwaitsReconnect is true.
const ReconnectTimeout = 10 * time.Second

// AwaitsReconnect reports whether a switchover should be delayed because a restart has just interrupted replication to
// a promotable standby. It checks other standbys as well as the target, because the switchover also needs the rest of
// the sync set. The caller waits for at most ReconnectTimeout, and then lets PreviewOf decide.
func AwaitsReconnect(rec *state.Record, obs state.Observed) bool {
	if rec.Spec == nil || rec.Primary == "" || rec.Pause != nil {
		return false
	}
	if restartPending(rec, obs, rec.Primary) {
		return true
	}
	if !obs.Nodes[rec.Primary].Running() {
		return false
	}
	for _, n := range rec.Spec.Nodes {
		if n.Name == rec.Primary || !rec.Topology().MayPromote(n) {
			continue
		}
		view := obs.Nodes[n.Name]
		// A standby whose replication an operator has stopped (StopReceiver) will not reconnect. Nor is one awaited
		// that has already been disconnected for ReconnectTimeout.
		mayConnect := view.Running() && view.Report.Problem == nil && !rec.Assignments[n.Name].StopReceiver
		reconnecting := mayConnect && view.NotSentWALFor < ReconnectTimeout && !failover.Replicates(rec, obs, n.Name)
		if restartPending(rec, obs, n.Name) || reconnecting {
			return true
		}
	}
	return false
}

// restartPending reports whether a node is carrying out a planned restart. A stopped server reports no StartedSerial,
// so it counts as restarting only while the node's latest assignment is the one that requested the restart.
func restartPending(rec *state.Record, obs state.Observed, node string) bool {
	view := obs.Nodes[node]
	assigned := rec.Assignments[node]
	if !view.Reachable || view.Report.Problem != nil {
		return false // the node may never complete the restart
	}
	if !view.Report.AwaitsRestart(assigned) {
		return false
	}
	justRequested := assigned.Restart == assigned.Serial
	return view.Running() || justRequested
}
