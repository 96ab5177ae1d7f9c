package reconcile

import (
	"maps"
	"strconv"

	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// nextAssignment returns the part of the target assignment that the node may have now. The rest is withheld: for
// instance, the primary gets a higher max_connections only after the standbys. A node that is cloned for the first time
// has no earlier settings to keep.
func (d *restartPlanner) nextAssignment(n spec.Node, target state.Assignment) state.Assignment {
	current := d.rec.Assignments[n.Name]
	if d.awaitsSlots(current, target) {
		target.Settings = maps.Clone(target.Settings)
		pgconf.KeepForSlots(target.Settings, current.Settings)
	}
	d.targets.setTLS(&target, d.targets.tls.Now)
	if d.targets.tls.KeepsCA && current.Role() != "" {
		tlsrollout.KeepCA(&target, current)
	}
	next := target
	if n.Name == d.primary.Name {
		if !d.primaryFirst && d.standbysNotReady(target) {
			next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
			next.Server = current.Server
		}
		return next
	}
	next.Settings = maps.Clone(target.Settings)
	if d.primaryFirst && current.Role() == state.RoleStandby {
		next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
		next.Server = current.Server
	}
	d.raiseToMinimums(n, next.Settings)
	next.Duty.Follow.Upstream = state.UpstreamOf(n.Name, d.primary.Name, d.primaryHost(), d.primaryPort(current.Upstream()))
	return next
}

// primaryPort returns the port on which the primary accepts connections now. A standby that switched to a new port too
// early would stop streaming, which would block the primary's restart on that port: a restart requires all standbys to
// be healthy. Until the primary has reported its port, standbys keep the port that they use now.
func (d *restartPlanner) primaryPort(followed *state.Upstream) int {
	current := d.rec.Assignments[d.primary.Name]
	port, err := strconv.Atoi(d.obs.Nodes[d.primary.Name].Report.Server.Settings[pgconf.PortSetting])
	switch {
	case err == nil:
		return port
	case followed != nil && followed.Node == d.primary.Name:
		return followed.Port
	case current.Role() == state.RolePrimary:
		return current.Server.Port
	}
	return d.primary.Ports.Postgres
}

// primaryHost returns the address on which the primary accepts connections now. After a change of address, that is the
// old one until the server is restarted.
func (d *restartPlanner) primaryHost() string {
	if listens := d.obs.Nodes[d.primary.Name].Report.Server.Settings[pgconf.ListenSetting]; listens != "" {
		return pgconf.ReachableAt(listens, d.primary.Host)
	}
	if current := d.rec.Assignments[d.primary.Name]; current.Role() == state.RolePrimary {
		return current.Server.Host
	}
	return d.primary.Host
}

// assignableNow returns the node's next assignment without the changes that need a restart, if that restart must wait
// for a window. Such changes stay out of the configuration files, so that a restart after a crash does not apply them,
// and a later revision can withdraw them without a restart.
func (d *restartPlanner) assignableNow(n spec.Node, next state.Assignment) state.Assignment {
	view, current := d.obs.Nodes[n.Name], d.rec.Assignments[n.Name]
	if len(d.settingsNeedingRestart(current.Settings, next.Settings)) == 0 || d.out.closedWindow() == nil {
		return next
	}
	// The new settings may be the remedy for a server that cannot start.
	problem := view.Report.Problem
	if view.Report.Rejected != nil || problem != nil && problem.Step == state.StepStart && !view.Running() || d.listensElsewhere(n) {
		return next
	}
	next.Settings, next.Server.Port = d.deferRestartSettings(current.Settings, next.Settings), current.Server.Port
	if n.Name != d.primary.Name {
		d.raiseToMinimums(n, next.Settings)
	}
	return next
}
