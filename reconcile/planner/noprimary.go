package planner

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// planFailover adds the step for a failover or switchover in progress. Ordinary planning is suspended until there is a
// new primary.
func (d *builder) planFailover() {
	f := d.rec.Failover
	s := Step{
		ID: string(state.StepFailover), Kind: state.StepFailover, Node: f.Target,
		Summary: fmt.Sprintf("choose and promote a primary (term %d)", d.rec.Term),
		Reason:  f.Reason,
		effect:  operation.Effect{Kind: operation.ReplacesPrimary},
	}
	if d.rec.Pause == nil {
		s.WaitingFor = failover.Decide(d.rec, d.obs).WaitingFor
	} else {
		s.WaitingFor = "ramctrl resume"
	}
	d.addStep(s)
	// A standby that was promoted manually has writes of its own. An operator must decide on them, unless the failover
	// is to that node.
	for _, n := range d.nodes {
		if written := d.obs.Nodes[n.Name].Report.ManualPromotion; written != nil && n.Name != f.Target {
			d.block(state.CodeManuallyPromoted, n.Name, "node %s: %s", n.Name,
				state.DescribeManualPromotion(n.Name, f.OldPrimary, *written, d.rec.Pause != nil))
		}
	}
}
