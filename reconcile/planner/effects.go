package planner

import (
	"slices"

	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// addDeclaredEffects adds the effects that follow from the current and the desired spec, and from the primary's
// catalogs if a host check has read them.
func (d *reviewer) addDeclaredEffects() {
	if d.rec.Spec == nil || !d.out.isPreview() {
		return
	}
	catalog := d.obs.HostChecks[d.rec.Primary].Logins
	for _, e := range impact.OfCatalog(d.rec.Spec, d.written, catalog, FeatureImpacts()...) {
		// Without a server there are neither clients nor data. Weaker rules will still apply to both.
		if d.hasServers() || e.Impact == spec.ImpactWeaken {
			d.out.addEffect(effectOf(e))
		}
	}
	beginsEnforcing := d.rec.PoolerAdmission != state.AdmitByHBA && d.rec.PoolerAdmissionWith(d.written) == state.AdmitByHBA
	if beginsEnforcing && d.rec.Spec.EndpointIsPooled() && d.hasServers() {
		d.out.addEffect(Effect{
			Impact: spec.ImpactLockout, Object: "pooler", AtLogin: true,
			Text: "can lock out clients that hba does not admit, because the poolers begin to enforce it",
		})
	}
}

// warnOfPoolerHBA warns of the differences between the hba of a new spec and the clients that its poolers admit, except
// those that exist already.
func (d *reviewer) warnOfPoolerHBA() {
	if !d.written.EndpointIsPooled() {
		return
	}
	if d.rec.PoolerAdmissionWith(d.written) != state.AdmitByHBA {
		d.out.warn("pooler: the poolers do not enforce hba with this cluster version: upgrade ramd on all nodes")
		return
	}
	var known []string
	if d.rec.PoolerAdmission == state.AdmitByHBA {
		known = pooling.HBAWarnings(d.rec.Spec)
	}
	for _, warning := range pooling.HBAWarnings(d.written) {
		if !slices.Contains(known, warning) {
			d.out.warn("%s", warning)
		}
	}
}
