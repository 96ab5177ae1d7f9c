package planner

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// poolsPatience is how long after the last step of a run the poolers may take to confirm it, before they block the plan.
const poolsPatience = 15 * time.Second

// blockOnPools adds a blocker for each node whose poolers keep the current run from ending.
func (d *builder) blockOnPools() {
	if d.isPreview() || len(d.plan.Steps) > 0 || !d.rec.AwaitsPools() || d.rec.Run.HasWork() {
		return
	}
	since := max(d.rec.Run.Started.UnixNano(), d.rec.Milestone().StepEnded)
	if d.obs.Now.Sub(time.Unix(0, since)) < poolsPatience {
		return
	}
	for _, node := range unconfirmedPools(d.rec, d.obs) {
		reason := cmp.Or(d.obs.Nodes[node].Report.Pools.Reason, "its check has not finished")
		d.block(state.CodeActionFailed, node, "node %s: clients of its pooler may still get earlier settings: %s; see "+
			"ramctrl logs --node %[1]s", node, reason)
	}
}

// warnOfKeptValues names the settings of a new spec that do not reach all clients.
func (d *reviewer) warnOfKeptValues() {
	if d.rec.Spec == nil || !d.out.isPreview() || !d.hasServers() {
		return
	}
	declared := map[string]bool{}
	for _, o := range d.rec.Spec.Objects() {
		declared[o.Path] = true
	}
	compared := d.out.objectReport()
	isNew := func(path string) bool {
		if declared[path] {
			return false
		}
		// Only the primary's comparison shows whether a new block describes an existing object.
		creates := func(c state.ObjectChange) bool { return c.Path == path && strings.HasPrefix(c.SQL, "CREATE ") }
		return compared == nil || slices.ContainsFunc(compared.Changes, creates)
	}
	kept := pooling.KeptValues(d.rec.Spec, d.written, isNew)
	d.out.plan.Warnings = append(d.out.plan.Warnings, kept...)
	for _, n := range d.nodes {
		if pools := d.obs.Nodes[n.Name].Report.Pools; len(kept) > 0 && pools != nil && pools.State == state.PoolsUnsupported {
			d.out.warn("node %s: new clients of its pooler may get the earlier settings too: %s", n.Name, pools.Reason)
		}
	}
}
