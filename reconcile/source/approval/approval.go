// Package approval decides whether a spec that arrives without an operator, from Git or from a watched file, must wait
// for an approval. It must, unless all its changes are routine, and its plan has no harmful effect and no new warning.
//
// Until then, the spec must not act on the outside. A [spec.Reference] names a file, an address or a program.
// [Review] lets the hosts check the references that the current revision lacks only after an approval, or after a plan
// without them has shown that none is needed.
package approval

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/planner/preview"
	"github.com/ramhq/ram/reconcile/review/routine"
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

// causesWarning precedes the text of a warning.
const causesWarning = "causes a warning: "

// MayEnd reports whether all of the effects depend on circumstances, so that a later plan may have none. The lockout of
// a named client is not among those, because a restart of ramd discards the samples that show it.
func MayEnd(effects []string) bool {
	return !slices.ContainsFunc(effects, func(e string) bool {
		isUnverified := e == routine.Unchecked || strings.HasPrefix(e, "can lock out ")
		mayEnd := isUnverified || e == effectOutsideWindow || strings.HasPrefix(e, causesWarning)
		return !mayEnd
	})
}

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

// Stage determines how much of a spec the hosts may check.
type Stage int

const (
	// Unapproved permits only the checks of [Withheld.Spec], and no trial start.
	Unapproved Stage = iota
	// Approved permits all checks.
	Approved
)

// Planner returns the plan for a spec, including the checks on the hosts that the stage permits.
type Planner func(*spec.Cluster, Stage) planner.Plan

// Review returns the plan for next, and its Effects or else the warnings that next causes. permits reports whether a
// spec with such effects may be applied. If it does and the plan is not rejected, the plan includes all checks.
func Review(
	rec *state.Record, next *spec.Cluster, planFor Planner, permits func(effects []string) bool,
) (plan planner.Plan, effects []string) {
	if rec.Spec == nil {
		// An administrator has chosen the first spec by starting ramd.
		plan = planFor(next, Approved)
		return plan, Effects(rec, next, plan)
	}
	knownWarnings := sync.OnceValue(func() []string { return planFor(rec.Spec, Unapproved).Warnings })
	for _, stage := range []Stage{Unapproved, Approved} {
		plan = planFor(next, stage)
		if _, isRejected := Rejection(plan); isRejected {
			break
		}
		// An approval must cover the effects of both plans, because both are computed again after it.
		for _, effect := range Effects(rec, next, plan) {
			if !slices.Contains(effects, effect) {
				effects = append(effects, effect)
			}
		}
		// If the spec waits anyway, the approver sees the warnings in its plan. Some of those have counts that change, so
		// the approval is not bound to them.
		if len(effects) == 0 {
			effects = causedWarnings(plan, knownWarnings)
		}
		if !permits(effects) {
			break
		}
	}
	return plan, effects
}

// Forecast returns a warning if next would wait for approval, and otherwise nil. plan is the plan for next, and
// planCurrent returns that for the current spec, which must exist.
func Forecast(rec *state.Record, next *spec.Cluster, plan planner.Plan, planCurrent func() planner.Plan) []string {
	if next.Digest() == rec.Spec.Digest() {
		return nil
	}
	planFor := func(c *spec.Cluster, _ Stage) planner.Plan {
		if c == next {
			return plan
		}
		return planCurrent()
	}
	_, effects := Review(rec, next, planFor, func([]string) bool { return false })
	// A plan without a cluster never has the catalogs, which would otherwise make it warn of every new service.
	if slices.Equal(effects, []string{routine.Unchecked}) {
		effects = causedWarnings(plan, sync.OnceValue(func() []string { return planCurrent().Warnings }))
	}
	effects = slices.DeleteFunc(effects, func(e string) bool { return e == routine.Unchecked })
	switch {
	case len(effects) == 0:
		return nil
	case MayEnd(effects):
		return []string{"this change may wait for approval: it " + Join(effects)}
	}
	return []string{"this change will wait for approval: it " + Join(effects)}
}

// causedWarnings returns an effect for each objection of a plan that is not among the warnings of the current spec.
func causedWarnings(plan planner.Plan, known func() []string) (effects []string) {
	for _, warning := range plan.Objections() {
		if !slices.Contains(known(), warning) {
			effects = append(effects, causesWarning+warning)
		}
	}
	return effects
}

// Rejection returns the first reason to reject a plan without asking for an approval. An occupied data directory is
// none: it needs an approval, so that merely emptying it does not create a server.
func Rejection(plan planner.Plan) (reason planner.Blocker, found bool) {
	for _, blocker := range plan.Blocked {
		if blocker.Rejected && !blocker.AwaitsApply {
			return blocker, true
		}
	}
	return planner.Blocker{}, false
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
	effects = append(effects, routine.Exceptions(rec.Spec, next, plan.Catalog())...)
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
