// Package approval decides whether a spec that arrives without an operator, from Git or from a watched file, must wait
// for an approval.
package approval

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/preview"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// These effects do not depend on the plan's details. An approval is bound to the text of each effect, so a text must
// not contain a value that changes over time, such as a size.
const (
	effectDisrupts      = "restarts PostgreSQL or interrupts clients"
	effectChanges       = "changes the spec"
	effectOutsideWindow = "interrupts clients without waiting for a maintenance window"
)

// maxJoined limits the effects in a message. A spec can lock out hundreds of kinds of client.
const maxJoined = 20

// Join returns effects as the rest of a sentence that begins with "it", for an event or a status.
func Join(effects []string) string {
	if extra := len(effects) - maxJoined; extra > 0 {
		effects = append(effects[:maxJoined:maxJoined], "has "+state.Count(extra, "further effect")+", which its plan shows")
	}
	return strings.Join(effects, "; it ")
}

// levelOf returns require_approval_for, which has its default without a source block.
func levelOf(c *spec.Cluster) string {
	if c.Source == nil {
		return spec.ApproveDestructive
	}
	return c.Source.RequireApprovalFor
}

// Effects returns the effects of accepting next that need approval under the current revision, or nil if it may be
// applied. plan is the plan for next. Each effect completes the sentence "The spec ...".
func Effects(rec *state.Record, next *spec.Cluster, plan planner.Plan) (effects []string) {
	if plan.Summary.Destructive {
		for _, destroyed := range plan.Destroyed() {
			effects = append(effects, "destroys "+destroyed)
		}
	}
	for _, o := range plan.Blocked {
		// The path of the node's data directory is occupied. Merely removing those files must not start a new server.
		if o.AwaitsApply {
			effects = append(effects, fmt.Sprintf("creates a server on %s where other files are: %s", o.Node, o.Reason))
		}
	}
	if rec.Spec == nil {
		// There is no earlier spec to compare with, or to set a level.
		return effects
	}
	// A spec that reverts an earlier change may fail to restore the earlier state, as after the drop of a database.
	effects = append(effects, planner.UnrestoredEffects(rec, next)...)
	// The levels are destructive, disruptive and all. Each includes the effects of those before it.
	level := levelOf(rec.Spec)
	for _, e := range plan.Effects {
		// Clients recover from an interruption by themselves. Every other effect lasts.
		isTolerated := e.Impact == spec.ImpactInterrupt && level == spec.ApproveDestructive
		// A possible lockout is cleared if it affects no client that was seen recently.
		if !e.Cleared && !isTolerated {
			effects = append(effects, e.Text)
		}
	}
	if plan.Summary.OutsideWindow {
		effects = append(effects, effectOutsideWindow)
	}
	if level != spec.ApproveDestructive && disrupts(rec, next, plan) {
		effects = append(effects, effectDisrupts)
	}
	if level == spec.ApproveAll {
		effects = append(effects, effectChanges)
	}
	return effects
}

// disrupts reports whether the plan for next has a disruptive step that is not already part of the current run, or
// whether a healthy cluster would need one. The plan alone does not suffice, because no steps are planned during a
// failover or for a stopped server.
func disrupts(rec *state.Record, next *spec.Cluster, plan planner.Plan) bool {
	disruptive := func(s planner.Step) bool { return s.Disruption != state.DisruptsNothing }
	// preview.Plan plans the change for a model of a healthy cluster. If that fails, a disruption cannot be ruled out.
	if healthy, err := preview.Plan(rec.Spec, next); err != nil || slices.ContainsFunc(healthy.Steps, disruptive) {
		return true
	}
	return slices.ContainsFunc(plan.Steps, func(s planner.Step) bool {
		if !disruptive(s) {
			return false
		}
		return rec.Run == nil || !slices.ContainsFunc(rec.Run.Steps, func(known state.RunStep) bool {
			return known.ID == s.ID && (known.State == state.StepPending || known.State == state.StepRunning)
		})
	})
}
