package reconcile

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// planFailover is the whole plan while a failover or a switchover is in progress: there is no
// primary, and nothing else is done until there is one.
func (d *planner) planFailover() {
	f := d.rec.Failover
	s := Step{
		ID: string(state.StepFailover), Kind: state.StepFailover, Node: f.Target,
		Summary:    fmt.Sprintf("choose and promote a primary (term %d)", d.rec.Term),
		Reason:     f.Reason,
		Interrupts: "writes stop until there is a new primary",
	}
	if d.rec.Pause == nil {
		s.WaitingFor = failover.Decide(d.rec, d.obs).WaitingFor
	} else {
		s.WaitingFor = "ramctrl resume"
	}
	d.addStep(s)
	for _, n := range d.nodes {
		if written := d.obs.Nodes[n.Name].Report.PromotedByHand; written != nil && n.Name != f.Target {
			d.block(n.Name, "node %s: %s", n.Name, state.DescribePromotedByHand(n.Name, f.OldPrimary, *written))
		}
	}
}

// OtherPrimary returns a node that has a primary of an existing cluster besides the one that is taken over on this node, or an empty
// string. Somebody may have promoted it because this node was lost. Until they have decided, no other primary may start: there are
// no leases between them. certain is false if the node may have one, and its ramd does not answer.
func OtherPrimary(rec *state.Record, obs state.Observed, node string) (other string, certain bool) {
	if rec.Assignments[node].Role != state.RolePrimary || !hasNoPrimaryYet(rec, rec.Spec) {
		return "", false
	}
	existing := state.ExistingData(rec.Spec)
	for _, n := range rec.Spec.Nodes {
		switch view := obs.Nodes[n.Name]; {
		case n.Name == node || n.Witness:
		case isPrimaryOf(existing, view.Report.Data):
			return n.Name, true
		case !view.Reachable && !obs.Nodes[node].Running():
			other = n.Name
		}
	}
	return other, false
}

func isPrimaryOf(existing *state.TakeOver, data pg.DataDirectory) bool {
	return data.State == pg.DirCluster && data.SystemID == existing.SystemID && !data.Standby
}
