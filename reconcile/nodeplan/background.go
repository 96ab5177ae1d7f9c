package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// RecountsTables reports whether a node may run ANALYZE and VACUUM to restore the counters of autovacuum.
func RecountsTables(rec *state.Record, a state.Assignment, server pg.Server) bool {
	acceptsWrites := a.Role() == state.RolePrimary && server.State == pg.ServerRunning && !server.Recovery
	return acceptsWrites && InService(a) && rec.Pause == nil
}

// InService reports whether no adoption, release, restore or conversion is working on the server.
func InService(a state.Assignment) bool {
	if upgrade := a.Upgrade(); upgrade != nil {
		return upgrade.Stage == state.UpgradeKeep // the trial may last for days
	}
	return a.Task.Kind == state.TaskManage && !a.BeingAdopted()
}
