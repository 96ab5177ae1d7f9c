package planner

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// blockOnPools adds a blocker for each node whose poolers keep the current run from ending.
func (d *builder) blockOnPools() {
	if d.isPreview() || len(d.plan.Steps) > 0 {
		return
	}
	for _, b := range poolBlockers(d.rec, d.obs) {
		d.block(state.CodeActionFailed, b.Node, "%s", b.Reason)
	}
}

// warnOfPooler warns of the differences between direct clients and those of the poolers, under a new spec.
func (d *reviewer) warnOfPooler() {
	if !d.out.isPreview() {
		return
	}
	warnings := pooling.Warnings(d.rec.Spec, d.desired, d.withoutPreparedStatements())
	d.out.plan.Warnings = append(d.out.plan.Warnings, slices.Concat(warnings, poolerHBAWarnings(d.rec, d.written))...)
}

// withoutPreparedStatements returns the nodes whose PgBouncer is too old to support prepared statements in transaction
// mode.
func (d *reviewer) withoutPreparedStatements() (nodes []string) {
	for _, n := range d.nodes {
		if found := d.obs.HostChecks[n.Name].PgBouncer; found != nil && found.Problem == "" && !found.KeepsPreparedStatements {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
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
	d.out.plan.Remark(kept...)
	d.out.plan.Warnings = append(d.out.plan.Warnings, poolerUpgradeWarnings(d.rec.Spec, d.written, d.obs)...)
}
