package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planSlotCopies shows the logical slots of which a streaming standby has no usable copy yet. Its agent makes the
// copies, and planRestart has the server load them. Only standbys that can be promoted need copies, and none does once
// the servers are being released from ram's management.
func (d *builder) planSlotCopies() {
	slots := d.rec.Slots
	if change := state.ObservedSlotChange(d.rec, d.obs); change != nil {
		slots = change.After // the run that has created a slot continues with its copies
	}
	if len(slots) == 0 || d.rec.Releasing() {
		return
	}
	for _, n := range d.nodes {
		if view := d.obs.Nodes[n.Name]; n.Promotable() && view.Follows(d.rec.Assignments[n.Name]) {
			d.planCopiesOn(n, slots.Lasting().MissingOn(view.Report.Server))
		}
	}
}

func (d *builder) planCopiesOn(n spec.Node, missing []string) {
	if len(missing) == 0 {
		return
	}
	d.addStep(Step{
		ID: state.StepSlots.ID(n.Name), Kind: state.StepSlots, Node: n.Name,
		Summary: fmt.Sprintf("copy %s to node %s", state.DescribeSlots(missing), n.Name),
		Reason:  "every node that can become the primary needs a copy",
		After:   d.planned(state.StepConfigure.ID(n.Name)),
	})
	if problem := d.obs.Nodes[n.Name].Report.SlotCopies.Problem; problem != "" {
		d.block(state.CodeActionFailed, n.Name, "node %s: %s", n.Name, problem)
	}
}

// loadableSlots returns the logical slots for which a standby needs a restart: PostgreSQL reads slots only when it
// starts. Their files have been copied from the primary. A slot that the assignment no longer lists is omitted.
func loadableSlots(current state.Assignment, r state.Report) []string {
	if current.Duty.Kind != state.DutyFollow || !r.HasFinished(current) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.SlotCopies.Loadable), func(name string) bool { return !current.Protects(name) })
}
