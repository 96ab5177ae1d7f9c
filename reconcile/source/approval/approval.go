// Package approval decides whether a spec that arrives without an operator, from Git or from a watched file, must wait
// for an approval. A spec needs none if all its changes are routine, and its plan has no harmful effect and no new warning.
//
// An unapproved spec must not act on the outside. A [spec.Reference] names a file, an address or a program.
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

// MayEnd reports whether all of the effects with these kinds depend on circumstances, so that a later plan may have
// none. It returns false if the kinds are unknown, which an empty list stands for.
func MayEnd(kinds []state.EffectKind) bool {
	for _, kind := range kinds {
		switch kind {
		case state.EffectUnchecked, state.EffectPossibleLockout: // a later check may finish
		case state.EffectOutsideWindow: // a window may open
		case state.EffectWarning: // its cause on a host may be repaired
		default:
			// This includes the lockout of a named client. That effect can vanish although the client remains,
			// because a restart of ramd discards the samples that show it.
			return false
		}
	}
	return len(kinds) > 0
}

// A spec can lock out hundreds of kinds of client, so messages limit the number of effects.
const (
	maxJoined = 5  // in one sentence
	maxListed = 20 // in a list
)

// Join returns the texts of effects as the rest of a sentence that begins with "it", for a message of one line.
func Join(texts []string) string { return strings.Join(shorten(texts, maxJoined), "; it ") }

// shorten replaces the texts beyond a limit with one that counts them.
func shorten(texts []string, limit int) []string {
	if len(texts) <= limit {
		return texts
	}
	kept := limit - 1
	return append(texts[:kept:kept], "has "+state.Count(len(texts)-kept, "further effect"))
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
// spec with such effects may be applied. If permits returns true and the plan is not rejected, the plan includes all
// checks.
func Review(
	rec *state.Record, next *spec.Cluster, planFor Planner, permits func(state.Effects) bool,
) (plan planner.Plan, effects state.Effects) {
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
		if len(effects) == 0 {
			effects = causedSpecWarnings(rec.Spec, next)
		}
		if !permits(effects) {
			break
		}
	}
	return plan, effects
}

// Forecast returns a warning for each reason why next would wait for approval, or nil. plan is the plan for next, and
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
	_, effects := Review(rec, next, planFor, func(state.Effects) bool { return false })
	// A plan without a cluster never has the catalogs, which would otherwise make it warn of every new service.
	isUnchecked := func(e state.Effect) bool { return e.Kind == state.EffectUnchecked }
	if slices.ContainsFunc(effects, isUnchecked) {
		effects = slices.DeleteFunc(effects, isUnchecked)
		if len(effects) == 0 {
			// Review has omitted the warnings, because the spec had another effect.
			effects = causedWarnings(plan, sync.OnceValue(func() []string { return planCurrent().Warnings }))
		}
		if len(effects) == 0 {
			effects = causedSpecWarnings(rec.Spec, next)
		}
	}
	lead := "this change will wait for approval: it "
	if MayEnd(effects.Kinds()) {
		lead = "this change may wait for approval: it "
	}
	var warnings []string
	for _, text := range shorten(effects.Texts(), maxListed) {
		warnings = append(warnings, lead+text)
	}
	return warnings
}

// causedWarnings returns an effect for each objection of a plan that is not among the warnings of the current spec.
func causedWarnings(plan planner.Plan, known func() []string) (effects state.Effects) {
	for _, warning := range plan.Objections() {
		if !slices.Contains(known(), warning) {
			effects = append(effects, state.Effect{Kind: state.EffectWarning, Text: "causes a warning: " + warning})
		}
	}
	return effects
}

// causedSpecWarnings returns an effect for each warning that ramctrl validate prints for next, but not for current.
func causedSpecWarnings(current, next *spec.Cluster) (effects state.Effects) {
	known := current.Validate()
	for _, problem := range next.Validate() {
		if problem.Severity != spec.SeverityWarning || slices.Contains(known, problem) {
			continue
		}
		text := problem.Summary
		if problem.Secret {
			text = problem.Path
		}
		effects = append(effects, state.Effect{Kind: state.EffectWarning, Text: "causes a warning: " + text})
	}
	return effects
}

// Rejection returns the first reason to reject a plan without asking for an approval. An occupied data directory is
// no such reason. It needs an approval, so that merely emptying the directory does not create a server.
func Rejection(plan planner.Plan) (reason planner.Blocker, found bool) {
	for _, blocker := range plan.Blocked {
		if blocker.Rejected && !blocker.AwaitsApply {
			return blocker, true
		}
	}
	return planner.Blocker{}, false
}

// Effects returns the effects of accepting next that need approval under the current revision, or nil if it may be
// applied. plan is the plan for next.
func Effects(rec *state.Record, next *spec.Cluster, plan planner.Plan) (effects state.Effects) {
	add := func(kind state.EffectKind, text string) {
		effects = append(effects, state.Effect{Kind: kind, Text: text})
	}
	if plan.Summary.Destructive {
		for _, destroyed := range plan.Destroyed() {
			add(state.EffectDestruction, "destroys "+destroyed)
		}
	}
	for _, blocker := range plan.Blocked {
		// The path of the node's data directory is occupied. Merely removing those files must not start a new server.
		if blocker.AwaitsApply {
			add(state.EffectOccupiedPath,
				fmt.Sprintf("creates a server on %s where other files are: %s", blocker.Node, blocker.Reason))
		}
	}
	if rec.Spec == nil {
		// There is no earlier spec to compare with, or to set a level.
		return effects
	}
	// A spec that reverts an earlier change may fail to restore the earlier state, as after the drop of a database.
	for _, text := range planner.UnrestoredEffects(rec, next) {
		add(state.EffectIncompleteRevert, text)
	}
	// The levels are destructive, disruptive and all. Each includes the effects of those before it.
	level := levelOf(rec.Spec)
	gone := renamedOrDropped(rec.Spec, next)
	for _, e := range plan.Effects {
		if e.Cleared {
			continue // the effect harms no client that was seen recently
		}
		if e.Kind == state.EffectInterruption && level == spec.ApproveDestructive {
			continue // clients recover from an interruption by themselves, whereas every other effect lasts
		}
		if e.Kind == state.EffectPossibleLockout && gone[e.Object] {
			continue // the rename or the drop is a reason itself, and implies this one
		}
		add(e.Kind, e.Text)
	}
	exceptions := routine.Exceptions(rec.Spec, next, routine.Facts{
		Catalog: plan.Catalog(), Working: workingSpec(rec), Dropped: reportedDrops(next, plan),
	})
	// Renames come first, because they explain the lockouts.
	renames := 0
	for _, e := range exceptions {
		if e.Kind != state.EffectRename {
			effects = append(effects, e)
			continue
		}
		effects = slices.Insert(effects, renames, e)
		renames++
	}
	if plan.Summary.OutsideWindow {
		add(state.EffectOutsideWindow, "interrupts clients without waiting for a maintenance window")
	}
	if level != spec.ApproveDestructive && disrupts(rec, next, plan) {
		add(state.EffectDisruptiveStep, "restarts PostgreSQL or interrupts clients")
	}
	if level == spec.ApproveAll {
		add(state.EffectAnyChange, anyChange)
	}
	return effects
}

// anyChange is the text of state.EffectAnyChange.
const anyChange = "changes the spec"

// Reasons returns the texts of effects for a reader. It omits that the spec changes if another text implies that.
// An approval must still name all effects, because the other ones may end.
func Reasons(texts []string) []string {
	if len(texts) < 2 {
		return texts
	}
	return slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == anyChange })
}

// reportedDrops returns the paths of the objects for whose drop Effects has a state.EffectDestruction.
func reportedDrops(next *spec.Cluster, plan planner.Plan) map[string]bool {
	if !plan.Summary.Destructive {
		return nil
	}
	paths := map[string]bool{}
	for _, o := range next.Objects() {
		destroys := func(c planner.Change) bool { return c.Object == o.Title && c.Destroys != "" }
		paths[o.Path] = o.Absent && slices.ContainsFunc(plan.Changes, destroys)
	}
	return paths
}

// renamedOrDropped returns the roles and databases whose present names next gives up, by planner.Effect.Object.
func renamedOrDropped(current, next *spec.Cluster) map[string]bool {
	gone := map[string]bool{}
	for _, r := range next.Roles {
		isNew := !slices.ContainsFunc(current.Roles, func(old spec.Role) bool { return old.Name == r.Name })
		isRenamed := isNew && r.RenamedFrom != ""
		gone["role "+r.Name] = isRenamed || r.Ensure == spec.Absent
	}
	for _, db := range next.Databases {
		isNew := !slices.ContainsFunc(current.Databases, func(old spec.Database) bool { return old.Name == db.Name })
		isRenamed := isNew && db.RenamedFrom != ""
		gone["database "+db.Name] = isRenamed || db.Ensure == spec.Absent
	}
	return gone
}

// workingSpec returns routine.Facts.Working.
func workingSpec(rec *state.Record) *spec.Cluster {
	failed := rec.Source.Failed
	if failed == nil || failed.Digest != rec.Spec.Digest() {
		return nil
	}
	for revision := range rec.RevisionsBackward() {
		if revision.Number < rec.Revision {
			return revision.Spec
		}
	}
	return nil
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
	for _, step := range plan.Steps {
		if disruptive(step) && !isUnderWay(rec.Run, step) {
			return true
		}
	}
	return false
}

// isUnderWay reports whether a run, which may be nil, has yet to complete a step.
func isUnderWay(run *state.Run, step planner.Step) bool {
	if run == nil {
		return false
	}
	return slices.ContainsFunc(run.Steps, func(known state.RunStep) bool {
		isOpen := known.State == state.StepPending || known.State == state.StepRunning
		return known.ID == step.ID && isOpen
	})
}
