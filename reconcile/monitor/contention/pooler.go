package contention

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
)

// WaitingClients returns a condition for each PgBouncer whose clients have long waited for a connection to a working
// server, ordered by node. The subject is the attribute of the pooler's port.
func WaitingClients(rec *state.Record, obs state.Observed) []state.Condition {
	if rec.Failover != nil {
		// There is no primary, so clients are expected to wait.
		return nil
	}
	var conditions []state.Condition
	add := func(node, port string, p *state.PoolerReport) {
		if !waitsForPool(p, obs) {
			return
		}
		c := state.Condition{
			Code:     PoolerClientsWaiting,
			Node:     node,
			Subject:  port,
			Severity: state.Failure,
			Message: fmt.Sprintf("the pooler on port %d has had no free connection to node %s for %s, with %s waiting",
				p.Port, p.Server, seconds(p.LongestWait), state.Count(p.Waiting, "client")),
			Remedy: fmt.Sprintf("see ramctrl sessions --node %s, and end long transactions or raise pooler.pool_size", p.Server),
		}
		if oldest := obs.Nodes[p.Server].Report.Server.Transactions; oldest.PID != 0 {
			c.Message += fmt.Sprintf("; the oldest transaction there is that of session %d (user %s)", oldest.PID, oldest.User)
		}
		conditions = append(conditions, c)
	}
	for _, node := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if view := obs.Nodes[node]; view.Reachable {
			add(node, "port", view.Report.Pooler)
			add(node, "read_port", view.Report.ReadPooler)
		}
	}
	return conditions
}

// waitsForPool reports whether clients wait for another reason than planned work or an unavailable server.
func waitsForPool(p *state.PoolerReport, obs state.Observed) bool {
	// Held is set while the pooler holds its clients for a planned change of the primary.
	if p == nil || p.Held || p.Problem != "" || p.LongestWait < minDuration {
		return false
	}
	server := obs.Nodes[p.Server]
	// If the server has only just begun to accept writes, or is still closed to applications, the wait is due to that.
	return server.Running() && !server.NewlyWritable && server.Report.Admission != state.AdmissionClosed
}
