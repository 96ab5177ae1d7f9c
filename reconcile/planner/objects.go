package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// pendingObjects returns the value of Record.PendingObjects after the desired spec is accepted.
func (d *builder) pendingObjects() []string {
	if !d.isPreview() {
		return d.rec.PendingObjects
	}
	return spec.PendingObjects(d.rec.Spec, d.written, d.rec.PendingObjects)
}

// objectReport returns the primary's comparison of its catalog with the desired spec, or nil if there is none. An
// operator's plan uses the comparison from the host checks; the leader's plans use the latest report.
func (d *builder) objectReport() *state.ObjectReport {
	if checked := d.obs.HostChecks[d.rec.Primary].Objects; checked != nil {
		return checked
	}
	if d.isPreview() {
		return nil
	}
	return currentObjects(d.rec, d.obs)
}

// failedComparison returns why the primary has failed to compare its catalog with a spec that declares objects, or an
// empty string.
func (d *builder) failedComparison() string {
	failure := d.obs.HostChecks[d.rec.Primary].ObjectsError
	if failure == "" || len(d.desired.Objects()) == 0 {
		return ""
	}
	return fmt.Sprintf("node %s: roles and databases were not compared with the spec: %s; see the node's log, and "+
		"try again", d.rec.Primary, failure)
}

// refusedObjects rejects a spec with a new declaration that the primary cannot apply, or has failed to check. Other
// changes are accepted after such a failure, because they may be its remedy.
func (d *builder) refusedObjects() (rejected []Blocker) {
	// Without the earlier pending objects, PendingObjects returns only those that this spec changes.
	if reason := d.failedComparison(); reason != "" && len(spec.PendingObjects(d.rec.Spec, d.written, nil)) > 0 {
		return []Blocker{{Code: state.CodeHostCheckFailed, Node: d.rec.Primary, Rejected: true, Reason: reason}}
	}
	r := d.objectReport()
	if r == nil || !d.isPreview() {
		return nil
	}
	declared := d.desired.Objects()
	pending := d.pendingObjects()
	for _, c := range r.Conflicts {
		i := slices.IndexFunc(declared, func(o spec.Object) bool { return o.Path == c.Path })
		if i >= 0 && slices.Contains(pending, c.Path) {
			title := declared[i].Title
			rejected = append(rejected, Blocker{Code: state.CodeUnsupportedChange, Object: title, Rejected: true, Reason: title + ": " + c.Text})
		}
	}
	return rejected
}

// planObjects adds the steps for SQL objects, and then the one for logical slots.
func (d *builder) planObjects() {
	if d.desired.ReleaseTo != "" {
		// ram stops managing the servers.
		return
	}
	node := d.primary.Name
	r := d.objectReport()
	step := Step{
		ID: state.StepObjects.ID(node), Kind: state.StepObjects, Node: node,
		Summary: "update roles and databases on node " + node, Reason: "the spec declares them",
		After: d.planned(state.StepInit.ID(node), state.StepAdopt.ID(node), state.StepRestore.ID(node), state.StepStart.ID(node)),
	}
	later := Step{
		ID: step.ID + "/preloaded", Kind: state.StepObjects, Node: node,
		Summary: "create extensions on node " + node, Reason: "their libraries must be preloaded first",
		After: d.planned(state.StepConfigure.ID(node), state.StepRestart.ID(node)),
	}
	if reason := d.failedComparison(); reason != "" {
		d.block(state.CodeHostCheckFailed, node, "%s", reason)
	}
	if r == nil {
		// The primary has not compared its catalog with this spec, so no SQL is known.
		d.planUncompared(step, later)
		d.planLogicalSlots(nil)
		return
	}
	var slots []state.ObjectChange
	for _, c := range r.Changes {
		switch {
		case strings.HasPrefix(c.Path, spec.SlotsPath):
			slots = append(slots, c)
		case c.AfterRestart:
			later.SQL = append(later.SQL, c)
		default:
			step.SQL = append(step.SQL, c)
		}
	}
	if r.Omitted > 0 {
		step.Details = []string{state.Count(r.Omitted, "further statement") + " not shown"}
	}
	for _, s := range []Step{step, later} {
		if len(s.SQL) > 0 {
			d.addStep(s)
		}
	}
	d.planLogicalSlots(slots)
	d.addObjectFindings(r)
	d.addRevocations(r)
}

// planUncompared adds steps without SQL while the primary has not compared its catalog with the spec. Each of the steps
// first and later is added if it is unfinished in the current run. If neither is and objects are pending, the step
// first is added.
func (d *builder) planUncompared(first, later Step) {
	steps := slices.DeleteFunc([]Step{first, later}, func(s Step) bool {
		progress := stateInRun(d.rec, s.ID)
		unfinished := progress != "" && progress != state.StepDone
		return d.isPreview() || !d.desired.HasObjects() || !unfinished
	})
	if len(steps) == 0 && len(d.pendingObjects()) > 0 {
		steps = append(steps, first)
	}
	for _, s := range steps {
		s.Details = []string{"the SQL is not known until the primary has compared its catalog with this spec"}
		d.addStep(s)
	}
}

// addRevocations adds an effect for each changed grant block whose statements revoke privileges. The specs alone do not
// show those that were granted manually before the block was added.
func (d *builder) addRevocations(r *state.ObjectReport) {
	if !d.isPreview() || d.rec.Spec == nil {
		return
	}
	changed := spec.PendingObjects(d.rec.Spec, d.written, nil)
	for _, db := range d.written.Databases {
		for _, g := range db.Grants {
			path := db.Path("grant", g.Role)
			revokes := func(c state.ObjectChange) bool { return c.Path == path && strings.HasPrefix(c.SQL, "REVOKE ") }
			object := "grant " + db.Name + "." + g.Role
			isListed := slices.ContainsFunc(d.plan.Effects, func(e Effect) bool { return e.Object == object })
			// Package impact accounts for the defaults of PUBLIC, which a new database has too.
			if g.Role == spec.Public || isListed || !slices.Contains(changed, path) {
				continue
			}
			if slices.ContainsFunc(r.Changes, revokes) {
				d.addEffect(Effect{
					Kind: state.EffectRestriction, Impact: spec.ImpactLockout, Object: object,
					Text: fmt.Sprintf("revokes privileges that %s has in database %s, but that no block declares", g.Role, db.Name),
				})
			}
		}
	}
}

// addObjectFindings adds the primary's findings other than statements to the plan: drift as changes; conflicts,
// failures and held renames or drops of databases as blockers; and the warnings and undeclared objects.
func (d *builder) addObjectFindings(r *state.ObjectReport) {
	drifted := map[string]bool{}
	for _, c := range r.Changes {
		if c.Drift && !drifted[c.Path] {
			drifted[c.Path] = true
			d.plan.Changes = append(d.plan.Changes, Change{Action: ActionUpdate, Object: c.Path, Drift: true, Attributes: []Attribute{}})
		}
	}
	conflicts := slices.Clone(r.Conflicts)
	problems := r.Problems
	held := r.Held
	if len(r.Changes) > 0 && !d.isPreview() { // only the report has the failures of statements
		reported := cmp.Or(currentObjects(d.rec, d.obs), r)
		problems = slices.Concat(problems, reported.Problems)
		held = reported.Held
		for _, c := range reported.Conflicts {
			if !slices.Contains(conflicts, c) {
				conflicts = append(conflicts, c)
			}
		}
	}
	for _, c := range conflicts {
		d.block(state.CodeUnsupportedChange, d.primary.Name, "%s: %s", c.Path, c.Text)
	}
	for _, h := range held {
		d.block(state.CodeChangeHeld, d.primary.Name, "%s", h.Text)
	}
	for _, problem := range slices.Compact(slices.Sorted(slices.Values(problems))) {
		d.block(state.CodeActionFailed, d.primary.Name, "node %s: %s", d.primary.Name, problem)
	}
	d.plan.Warnings = append(d.plan.Warnings, r.Warnings...)
	d.plan.Undeclared = r.Undeclared
}

// planLogicalSlots shows the logical slots that the primary lacks, with their statements if those are known.
func (d *builder) planLogicalSlots(sql []state.ObjectChange) {
	node := d.primary.Name
	view := d.obs.Nodes[node]
	// SlotsToCreate needs only the role and the declared slots. It omits a slot that the cluster has had and lost.
	target := state.Assignment{Duty: state.Primary{}.Duty()}
	target.LogicalSlots = slices.DeleteFunc(slices.Clone(d.desired.Slots), func(s spec.Slot) bool { return !s.Logical() })
	missing := target.SlotsToCreate(view.Report.Server, d.rec.Slots)
	if !view.Reachable || len(missing) == 0 || d.rec.Assignments[node].Role() != state.RolePrimary {
		return
	}
	names := make([]string, len(missing))
	for i, s := range missing {
		names[i] = s.Name
	}
	var details []string
	if slices.ContainsFunc(d.desired.Nodes, func(n spec.Node) bool { return n.Promotable() && n.Name != node }) {
		details = []string{"afterwards, each standby that can be promoted is restarted once to load its copy"}
	}
	d.addStep(Step{
		ID: state.StepSlots.ID(node), Kind: state.StepSlots, Node: node, SQL: sql, Details: details,
		Summary: fmt.Sprintf("create %s on node %s: %s", state.Count(len(names), "logical slot"), node, strings.Join(names, ", ")),
		Reason:  "they are declared in the spec and missing on the primary",
		After:   d.planned(state.StepConfigure.ID(node), state.StepRestart.ID(node), state.StepObjects.ID(node)),
	})
}
