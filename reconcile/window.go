package reconcile

import (
	"slices"
	"strconv"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// AwaitsWindow reports whether the plan has steps and all of them wait for Plan.Window, directly or through other
// steps. The cluster is then idle, and not stuck.
func (p Plan) AwaitsWindow() bool {
	return p.Window != nil && !slices.ContainsFunc(p.Steps, func(s Step) bool { return !s.Deferred })
}

// closedWindow returns the wait for the maintenance window, or nil if a restart may begin now. The result is the same
// for all nodes, so that the window does not change the order of restarts.
func (d *builder) closedWindow() *state.WindowWait {
	if !d.windowKnown {
		windows := d.rec.Windows(d.written, d.obs.IgnoreWindows)
		// Allow twice the measured duration for a major upgrade, as for a restart.
		expected := max(d.rec.ExpectedRestart(), (2 * majorupgrade.ExpectedPause(d.written, d.rec, d.obs)).Round(time.Second))
		d.window, d.windowKnown = state.AwaitWindow(windows, d.obs.Now, expected), true
	}
	return d.window
}

// gate defers a disruptive step while no maintenance window is open. Every step passes through it.
func (d *builder) gate(s *Step) {
	if s.Disruption == state.DisruptsNothing || !s.elective || d.closedWindow() == nil {
		return
	}
	s.Deferred, s.WaitingFor, s.awaitsFinalize, s.change = true, d.window.String(), false, nil
	if d.plan.Window == nil && d.window.Window == "" {
		d.block(state.CodeWindowTooShort, "", "no maintenance window is longer than a restart is expected to take (%s): "+
			"lengthen a window and run ramctrl apply --now", d.window.Expected)
	}
	d.plan.Window = d.window
}

// deferDependents marks the steps that come after a deferred step.
func (d *builder) deferDependents() {
	for changed := d.plan.Window != nil; changed; {
		changed = false
		for i, s := range d.plan.Steps {
			if !s.Deferred && slices.ContainsFunc(s.After, d.isDeferred) {
				d.plan.Steps[i].Deferred, changed = true, true
			}
		}
	}
}

func (d *builder) isDeferred(id string) bool {
	return d.plan.Window != nil && slices.ContainsFunc(d.plan.Steps, func(s Step) bool { return s.ID == id && s.Deferred })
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

// restartIsRepair reports whether a running server does not work until it is restarted: it does not listen on its
// node's address, or it is a standby that cannot replay WAL because one of its HotStandbyMinimums is below the
// primary's. The latter happens after a failover in the middle of a rolling restart.
// A standby may also need a restart to stream.
func (d *restartPlanner) restartIsRepair(n spec.Node) bool {
	if d.listensElsewhere(n) || d.streamRepair(n.Name) != "" {
		return true
	}
	return slices.ContainsFunc(pgconf.HotStandbyMinimums, func(name string) bool {
		least, known := d.runningOnPrimary(name)
		have, err := strconv.ParseInt(d.obs.Nodes[n.Name].Report.Server.Settings[name], 10, 64)
		return known && err == nil && have < least
	})
}

// listensElsewhere reports whether a node has moved to another address, and its server still listens on the old one.
func (d *restartPlanner) listensElsewhere(n spec.Node) bool {
	listens := d.obs.Nodes[n.Name].Report.Server.Settings[pgconf.ListenSetting]
	return listens != "" && pgconf.ReachableAt(listens, n.Host) != n.Host
}

// trackWindow records in progress whether the current run has started or stopped waiting for a window, and whether the
// revision's rollout is complete.
func trackWindow(progress *state.Progress, rec *state.Record, p Plan) {
	var recorded *state.WindowWait
	if rec.Run != nil {
		recorded = rec.Run.Window
	}
	switch {
	case !p.AwaitsWindow():
		progress.Resumed = recorded != nil
	case recorded == nil || *recorded != *p.Window:
		progress.Window = p.Window
	}
	if rec.Rollout != nil && len(p.Steps) == 0 && len(p.Blocked) == 0 {
		progress.RolledOut = rec.Revision
	}
}
