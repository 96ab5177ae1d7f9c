package planner

import (
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// closedWindow returns the wait for the maintenance window, or nil if a restart may begin now. The result is the same
// for all nodes, so that the window does not change the order of restarts.
func (d *builder) closedWindow() *state.WindowWait {
	if !d.windowKnown {
		windows := d.rec.Windows(d.written, d.obs.IgnoreWindows)
		// Allow twice the measured duration for a major upgrade, as for a restart.
		expected := max(d.rec.ExpectedRestart(), (2 * majorupgrade.ExpectedPause(d.written, d.rec, d.obs)).Round(time.Second))
		d.window = state.AwaitWindow(windows, d.obs.Now, expected)
		d.windowKnown = true
	}
	return d.window
}

// gate defers a disruptive step while no maintenance window is open. Every step passes through it. Only an elective
// step is deferred: repairs, an operator's requests and steps in progress are not.
func (d *builder) gate(s *Step) {
	if s.Disruption == state.DisruptsNothing || !s.elective || d.closedWindow() == nil {
		return
	}
	s.Deferred = true
	s.WaitingFor = d.window.String()
	s.awaitsFinalize = false
	s.change = nil
	if d.plan.Window == nil && d.window.Window == "" {
		// No window is long enough. Only the first deferred step adds the blocker.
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
				d.plan.Steps[i].Deferred = true
				changed = true
			}
		}
	}
}

func (d *builder) isDeferred(id string) bool {
	return d.plan.Window != nil && slices.ContainsFunc(d.plan.Steps, func(s Step) bool { return s.ID == id && s.Deferred })
}

// interruptsOutsideWindows reports whether an effect of the spec interrupts clients while no maintenance window is
// open. Unlike a step, an effect cannot be deferred: poolers, the endpoint and sessions follow a spec as soon as it is
// accepted.
func (d *builder) interruptsOutsideWindows() bool {
	return d.plan.Has(spec.ImpactInterrupt) && d.closedWindow() != nil
}
