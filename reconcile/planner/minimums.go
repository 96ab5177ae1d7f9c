package planner

import (
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// minimumFor returns the lowest value of a setting that a standby may have. That is the highest of three values of the
// primary: its running value, the value that a restart would apply, and the value in the WAL that the standby replayed
// last. Until the primary has reported the first two, the standby's current value is not lowered either. Nor is it
// while the standby catches up, for example from a backup, because it may have yet to replay a higher value. It returns
// zero while no primary is assigned.
//
// A hot standby cannot replay WAL if one of its pgconf.HotStandbyMinimums is lower than on the primary. These settings
// are therefore raised on the standbys first, and lowered on the primary first. minimumFor and the functions below
// determine the values that a node may have in between.
//
// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN.
func (d *restartPlanner) minimumFor(name, node string, current state.Assignment) int64 {
	primary := d.rec.Assignments[d.primary.Name]
	if primary.Role() != state.RolePrimary {
		return 0
	}
	least := max(d.settingValue(primary.Settings[name], name), d.obs.Nodes[node].Report.Data.StandbyMinimum.Of(name))
	running, known := d.runningOnPrimary(name)
	if known {
		least = max(least, running)
	}
	mayLower := known && d.obs.Nodes[d.primary.Name].Report.HasWritten(primary) && !current.Data.CatchingUp()
	if mayLower || current.Role() != state.RoleStandby {
		return least
	}
	return max(least, d.settingValue(current.Settings[name], name))
}

// raiseToMinimums raises the HotStandbyMinimums in a standby's settings to the lowest values that it may have.
func (d *restartPlanner) raiseToMinimums(n spec.Node, settings map[string]string) {
	for _, name := range pgconf.HotStandbyMinimums {
		if least := d.minimumFor(name, n.Name, d.rec.Assignments[n.Name]); d.settingValue(settings[name], name) < least {
			settings[name] = strconv.FormatInt(least, 10)
		}
	}
}

// standbysNotReady reports whether settings that need a restart must still be withheld from the primary. That is the
// case while any standby must be restarted first, has not reported whether it needs a restart, or has a lower value of
// one of the HotStandbyMinimums than the primary would have.
func (d *restartPlanner) standbysNotReady(target state.Assignment) bool {
	if len(d.out.planned(d.standbyRestarts...)) > 0 {
		return true
	}
	for _, name := range d.removedNodes() {
		if !d.canBeDropped(name) {
			return true // its settings are no longer raised, so it has to stop first
		}
	}
	needs := d.raisedMinimums(target)
	for _, n := range d.nodes {
		current := d.rec.Assignments[n.Name]
		if current.Role() != state.RoleStandby || n.Name == d.primary.Name {
			continue
		}
		if d.restartsWithout(d.primary.Name, n.Name) {
			continue // a lost standby receives its settings before it starts
		}
		view := d.obs.Nodes[n.Name]
		if view.Running() && !view.Report.HasLoaded(current) {
			return true // only the reload shows whether it needs a restart
		}
		for name, need := range needs {
			if !d.hasAtLeast(view, current, name, need) {
				return true
			}
		}
	}
	return false
}

// raisedMinimums returns those HotStandbyMinimums, with their new values, that are higher in the
// primary's target assignment than in its current one.
func (d *restartPlanner) raisedMinimums(target state.Assignment) map[string]int64 {
	needs := map[string]int64{}
	for _, name := range pgconf.HotStandbyMinimums {
		need := d.settingValue(target.Settings[name], name)
		if need > d.settingValue(d.rec.Assignments[d.primary.Name].Settings[name], name) {
			needs[name] = need
		}
	}
	return needs
}

// hasAtLeast reports whether a standby runs with at least the needed value of a setting or, if it is stopped, will
// start with it. The result is false if that is unknown.
func (d *restartPlanner) hasAtLeast(view state.NodeView, current state.Assignment, name string, need int64) bool {
	r := view.Report
	switch r.Server.State {
	case pg.ServerRunning:
		v, err := strconv.ParseInt(r.Server.Settings[name], 10, 64)
		return view.Reachable && err == nil && v >= need
	case pg.ServerStarting, pg.ServerUnresponsive, pg.ServerUnknown:
		return false // its postmaster may have started before the files were written, and crash recovery keeps its values
	}
	startsAsAssigned := r.Rejected == nil && !filesUncertain(view, current) && r.HasWritten(current)
	return view.Reachable && startsAsAssigned && d.settingValue(current.Settings[name], name) >= need
}

// filesUncertain reports whether the configuration files of a stopped server may differ from its assignment although
// they have the same serial. This can happen because pg_rewind copies the primary's files.
func filesUncertain(view state.NodeView, current state.Assignment) bool {
	return !view.Running() && (view.Freshness(current) != state.Current || len(view.Report.Drift) > 0)
}
