package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// builder holds the plan under construction. All passes add their steps through it, so that each step is classified
// and checked against the maintenance windows.
type builder struct {
	*cluster
	plan Plan
	ids  map[string]bool // IDs of the plan's steps

	// window is valid once windowKnown is set; see closedWindow.
	window      *state.WindowWait
	windowKnown bool
}

// newBuilder returns a builder whose plan lists the changes to the spec and has no steps yet.
func newBuilder(c *cluster) *builder {
	plan := Plan{
		Format: PlanFormat, Cluster: c.desired.Name,
		Base:     Base{Revision: c.rec.Revision},
		Revision: c.rec.Revision,
		Spec:     c.desired.Digest(),
		Changes:  []Change{}, Steps: []Step{}, Blocked: []Blocker{}, Warnings: []string{},
	}
	plan.catalog = c.obs.HostChecks[c.rec.Primary].Logins
	for name := range c.rec.Members {
		check, isChecked := c.obs.HostChecks[name]
		plan.skipsHosts = plan.skipsHosts || !isChecked || check.Unchecked != ""
	}
	applied := c.rec.Spec
	// The leader's own plans pass the same pointer, which saves computing a second digest.
	isApplied := applied != nil && (applied == c.desired || applied.Digest() == plan.Spec)
	if !isApplied {
		// The plan is a preview of the revision that the spec would become.
		plan.Revision++
		objects, warnings := objectChanges(c.rec, c.desired, plan.Revision)
		plan.Changes = append(append(plan.Changes, specChanges(applied, c.desired, c.obs)...), objects...)
		c.libraries = spec.ExtensionLibraries(applied, c.desired, c.rec.Libraries, c.rec.PendingObjects)
		plan.Warnings = append(append(plan.Warnings, warnings...), c.libraryWarnings()...)
		plan.Warnings = append(plan.Warnings, c.restorePointWarnings(objects)...)
	}
	return &builder{cluster: c, plan: plan, ids: map[string]bool{}}
}

// restorePointWarnings warns if one of the changes of objects names a restore point to which no backup leads.
func (c *cluster) restorePointWarnings(changes []Change) []string {
	drops := slices.ContainsFunc(changes, func(change Change) bool { return change.Destroys != "" })
	if !drops || c.desired.Archive == nil {
		return nil
	}
	problem := c.obs.Nodes[c.rec.Primary].Report.Rebuild
	isRecoverable := problem == nil || problem.Copy != ""
	if isRecoverable && c.rec.Spec.ArchiveURL() == c.desired.ArchiveURL() {
		return nil
	}
	return []string{"no usable backup is known to precede the restore point, so the drop may be final: " +
		"drop after WAL is archived and ramctrl backup create has succeeded"}
}

// isPreview reports whether the plan is for a spec that has not been accepted yet.
func (d *builder) isPreview() bool { return d.plan.Revision > d.rec.Revision }

func (d *builder) block(code state.Code, node, format string, args ...any) {
	d.plan.Blocked = append(d.plan.Blocked, Blocker{Code: code, Node: node, Reason: fmt.Sprintf(format, args...)})
}

// blockOnProblem adds a blocker if a reachable node reports a problem.
func (d *builder) blockOnProblem(node string) {
	if view := d.obs.Nodes[node]; view.Reachable && view.Report.Problem != nil {
		problem := NodeProblem{Code: state.ActionFailing, Message: view.Report.Problem.Text}
		d.plan.Blocked = append(d.plan.Blocked, problem.blocker(view.Report.Problem.Code, node))
	}
}

// blockRejectedSettings adds the blocker for settings that a node's server rejects. command tries them again.
func (d *builder) blockRejectedSettings(node, reason, command string) {
	message := fmt.Sprintf("%s: change the spec, or repair the host and then run %s %s", reason, command, node)
	problem := NodeProblem{Code: state.SettingsRejected, Message: message}
	d.plan.Blocked = append(d.plan.Blocked, problem.blocker(state.CodeSettingsRejected, node))
}

func (d *builder) warn(format string, args ...any) {
	d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf(format, args...))
}

func (d *builder) addEffect(e Effect) { d.plan.Effects = append(d.plan.Effects, e) }

// ramdToRespond returns Step.WaitingFor for a step whose node is unreachable.
func ramdToRespond(node string) string { return fmt.Sprintf("ramd on node %s to respond", node) }

// addStep adds a step to the plan, with its effect on clients. A step that must wait for a maintenance window is
// deferred.
func (d *builder) addStep(s Step) {
	s.Disruption = cmp.Or(s.effect.Disruption(), s.Disruption)
	s.Interrupts = s.effect.Describe(d.rec.Spec)
	d.gate(&s)
	if s.change != nil {
		// The change is rejected if another spec is accepted before it is committed.
		s.change.Revision = d.rec.Revision
	}
	switch s.Kind {
	case state.StepRestart, state.StepAdopt, state.StepRelease:
		s.Details = append(s.Details, d.longTransactionNote(s.Node)...)
	}
	d.plan.Steps = append(d.plan.Steps, s)
	d.ids[s.ID] = true
}

// planned returns those of ids that are steps of the plan. Step.After is built with planned, so Step.After never names
// a completed step.
func (d *builder) planned(ids ...string) []string {
	var found []string
	for _, id := range ids {
		if d.ids[id] {
			found = append(found, id)
		}
	}
	return found
}

// summary returns the totals of the plan. A plan is destructive only if the spec protects the kind of data that it
// destroys.
func (d *builder) summary() Summary {
	s := Summary{Steps: len(d.plan.Steps), OutsideWindow: d.interruptsOutsideWindows()}
	for _, c := range d.plan.Changes {
		switch c.Action {
		case ActionCreate:
			s.Create++
		case ActionUpdate:
			s.Update++
		case ActionDestroy:
			s.Destroy++
		}
		isBackup := strings.HasPrefix(c.Object, "backup ") || strings.HasPrefix(c.Object, "repository ")
		if c.Destroys != "" && d.protected(isBackup) {
			s.Destructive = true
		}
	}
	for _, step := range d.plan.Steps {
		switch step.Kind {
		case state.StepClone:
			s.Clones++
			s.Bytes += step.Bytes
		case state.StepRestart, state.StepAdopt, state.StepRelease:
			s.Restarts++
		}
		if step.interruptsWrites() {
			s.WritesInterrupted = true
		}
		if step.Destroys != "" && d.protected(step.Kind == state.StepPrune) {
			s.Destructive = true
		}
	}
	return s
}

// addSettingChanges adds the changed settings of a running server to the plan.
func (d *builder) addSettingChanges(name string, changed []pgconf.ChangedSetting) {
	c := Change{Action: ActionUpdate, Object: "PostgreSQL on " + name, Attributes: []Attribute{}}
	marked := marks{}
	for _, v := range d.desired.Values() {
		if v.Marked {
			marked[v.Name] = v.Text
		}
	}
	for _, s := range changed {
		a := Attribute{Action: ActionUpdate, Name: s.Name, Old: s.From, New: s.To}
		// The old value comes from the server, so only the new one can be marked as sensitive by a spec.
		a.mask(nil, marked)
		c.Attributes = append(c.Attributes, a)
	}
	if len(c.Attributes) > 0 {
		d.plan.Changes = append(d.plan.Changes, c)
	}
}

// addDrift adds a node's manual changes to the changes of the plan.
func (d *builder) addDrift(n spec.Node, drift []state.Drift) {
	c := Change{Action: ActionUpdate, Object: "node " + n.Name, Drift: true}
	for _, x := range drift {
		c.Attributes = append(c.Attributes, Attribute{
			Action: ActionUpdate, Name: fmt.Sprintf("%s (%s)", x.Name, x.Where), Old: x.Have, New: x.Want,
		})
	}
	d.plan.Changes = append(d.plan.Changes, c)
}

// stepOf converts the step of an operation. It keeps only the dependencies that are in the plan.
func (d *builder) stepOf(s operation.Step) Step {
	return Step{
		ID: s.ID, Kind: s.Kind, Node: s.Node, From: s.From, Summary: s.Summary, Reason: s.Reason,
		Details: s.Details, After: d.planned(s.After...), WaitingFor: s.WaitingFor,
		change: s.Change, effect: s.Effect,
	}
}

// addFindings adds the blockers and warnings of an operation.
func (d *builder) addFindings(r operation.Result) {
	for _, b := range r.Blocked {
		d.plan.Blocked = append(d.plan.Blocked, blockerOf(b))
	}
	d.plan.Warnings = append(d.plan.Warnings, r.Warnings...)
}

func blockerOf(b operation.Blocker) Blocker {
	return Blocker{
		Code: state.CodeOperationBlocked, Node: b.Node, Reason: b.Reason,
		Rejected: b.Rejected, Repeats: NodeProblem{Code: b.Repeats},
	}
}

func effectOf(e impact.Effect) Effect {
	return Effect{Kind: e.Kind, Impact: e.Impact, Object: e.Object, Text: e.Text}
}
