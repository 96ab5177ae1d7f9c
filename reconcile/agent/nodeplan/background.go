package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Prewarms reports whether a node loads the primary's hot blocks. A failover chooses by WAL position, so every standby
// that may be promoted does. awaited is set if a switchover waits for the node, which may be in a passive site.
func Prewarms(rec *state.Record, node string, server pg.Server, awaited bool) bool {
	a := rec.Assignments[node]
	switch {
	case rec.Spec == nil, !rec.Spec.Failover.Prewarms(), rec.Pause != nil:
		return false
	case rec.Primary == "", a.Duty.Kind != state.DutyFollow, !server.IsStandby():
		return false // in a failover, replay needs the disk
	case !inService(a), !inService(rec.Assignments[rec.Primary]):
		return false
	case awaited:
		return true
	}
	n, inSpec := rec.Spec.Node(node)
	return inSpec && rec.Topology().MayPromote(n) && state.WorthPrewarming(server)
}

// RecountsTables reports whether a node may run ANALYZE and VACUUM to restore the counters of autovacuum.
func RecountsTables(rec *state.Record, a state.Assignment, server pg.Server) bool {
	acceptsWrites := a.Role() == state.RolePrimary && server.State == pg.ServerRunning && !server.Recovery
	return acceptsWrites && inService(a) && rec.Pause == nil
}

// inService reports whether no adoption, release, restore or conversion is working on the server.
func inService(a state.Assignment) bool {
	if upgrade := a.Upgrade(); upgrade != nil {
		return upgrade.Stage == state.UpgradeKeep // the trial may last for days
	}
	return a.Task.Kind == state.TaskManage && !a.BeingAdopted()
}
