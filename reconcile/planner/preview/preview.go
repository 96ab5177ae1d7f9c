// Package preview plans the change from one spec to another without a cluster. It has no rules of its own: it runs
// [planner.Diff] against a [Model] that has converged to the first spec.
package preview

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
)

// Plan returns the plan with which a healthy cluster would change from the spec before to the spec after. A nil before
// is a new cluster on empty hosts. Both specs must be valid, and are not modified. Plan returns an error if the model
// cannot converge to before.
//
// The plan assumes that ramd runs on new nodes. It also assumes that the primary is the highest-priority node that is
// promotable in both specs. The plan omits everything that depends on the state of a real cluster: drift, sizes, host
// checks and expiring backups. Its revision numbers are those of the model, and it cannot be applied.
func Plan(before, after *spec.Cluster) (planner.Plan, error) {
	model, err := NewModel(cmp.Or(before, after))
	if err != nil {
		return planner.Plan{}, err
	}
	if before != nil {
		if err := model.Converge(running(before, after)); err != nil {
			return planner.Plan{}, err
		}
		// The model has converged to a modified spec, but the plan must be relative to the original.
		record := *model.Record
		record.Spec = before
		model.Record = &record
		if err := model.Join(after); err != nil {
			return planner.Plan{}, err
		}
	}
	plan := planner.Diff(after, model.Record, model.Observed)
	plan.Spec = after.PublicDigest()
	plan.Base = planner.Base{Revision: plan.Base.Revision}
	// Only the cluster has the number of the revision.
	point := regexp.MustCompile(`(restore point [a-z-]+)\d+`)
	for i, c := range plan.Changes {
		plan.Changes[i].Destroys = point.ReplaceAllString(c.Destroys, "${1}REVISION")
	}
	if before == nil {
		return plan, nil
	}
	for _, n := range before.Nodes {
		// The primary cannot be removed. The model avoids that case, but the real primary may be any promotable node.
		if _, stays := after.Node(n.Name); !stays && n.Promotable() && !plan.Rejected() {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf(
				"the cluster rejects this spec while node %s is the primary; if it is, run ramctrl switchover first", n.Name))
		}
	}
	return plan, nil
}

// running returns the spec that initializes the model of a running cluster whose spec is before. It clears Bootstrap,
// ReleaseTo and MaintenanceWindows, and adjusts the priorities to prefer a primary that is also promotable in after.
func running(before, after *spec.Cluster) *spec.Cluster {
	c := *before
	c.Bootstrap = nil
	c.ReleaseTo = ""
	c.MaintenanceWindows = nil
	c.Nodes = slices.Clone(before.Nodes)
	for i, n := range c.Nodes {
		if next, stays := after.Node(n.Name); n.Promotable() && stays && next.Promotable() {
			c.Nodes[i].Priority++
		} else if n.Promotable() {
			c.Nodes[i].Priority = 1
		}
	}
	return &c
}
