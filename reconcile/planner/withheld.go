package planner

import (
	"maps"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// nextAssignment returns the part of the target assignment that the node may have now. The rest is withheld: for
// instance, the primary gets a higher max_connections only after the standbys. A node that is cloned for the first time
// has no earlier settings to keep.
func (d *restartPlanner) nextAssignment(n spec.Node, target state.Assignment) state.Assignment {
	current := d.rec.Assignments[n.Name]
	if d.awaitsSlots(current, target) {
		// PostgreSQL does not start with a logical slot and a lower wal_level.
		target.Settings = maps.Clone(target.Settings)
		pgconf.KeepWALLevel(target.Settings)
	}
	// TLS advances by one phase at a time on all nodes, and the CA changes only while no node verifies certificates.
	d.targets.setTLS(&target, d.targets.tls.Now)
	if d.targets.tls.KeepsCA && current.Role() != "" {
		tlsrollout.KeepCA(&target, current)
	}
	next := target
	if n.Name == d.primary.Name {
		if !d.primaryFirst && d.standbysNotReady(target) {
			// The standbys restart first, so the primary keeps its address and the settings that need a restart.
			next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
			next.Server = current.Server
		}
		return next
	}
	next.Settings = maps.Clone(target.Settings)
	if d.primaryFirst && current.Role() == state.RoleStandby {
		// The spec lowers settings that a standby must match, so the primary restarts first.
		next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
		next.Server = current.Server
	}
	d.raiseToMinimums(n, next.Settings)
	// Use the address on which the primary listens now, which changes only with its restart.
	if primary := d.addressNow(n.Name, d.primary, current.Primary()); next.Cascaded() {
		next.Duty.Follow.Primary = primary
	} else {
		next.Duty.Follow.Upstream = primary
	}
	return next
}

// assignableNow returns the node's next assignment without the changes that need a restart, if that restart must wait
// for a window. Such changes stay out of the configuration files, so that a restart after a crash does not apply them,
// and a later revision can withdraw them without a restart.
func (d *restartPlanner) assignableNow(n spec.Node, next state.Assignment) state.Assignment {
	view := d.obs.Nodes[n.Name]
	current := d.rec.Assignments[n.Name]
	if len(d.changesNeedingRestart(current, next)) == 0 || d.out.closedWindow() == nil {
		return next
	}
	// The new settings may be the remedy for a server that cannot start, or that listens on its node's previous address.
	problem := view.Report.Problem
	startFails := problem != nil && problem.Step == state.StepStart && !view.Running()
	if view.Report.Rejected != nil || startFails || d.listensOnOldAddress(n) {
		return next
	}
	next.Settings = d.deferRestartSettings(current.Settings, next.Settings)
	next.Server.Port = current.Server.Port
	next.Server.WALDir = current.Server.WALDir
	if n.Name != d.primary.Name {
		d.raiseToMinimums(n, next.Settings)
	}
	return next
}
