package planner

import (
	"fmt"
	"strings"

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
	for _, e := range impact.OfCatalog(d.rec.Spec, d.written, catalog) {
		// Without a server there are neither clients nor data. Weaker rules will still apply to both.
		if d.hasServers() || e.Impact == spec.ImpactWeaken {
			d.out.addEffect(effectOf(e))
		}
	}
	d.addWidenedHBA()
	beginsEnforcing := d.rec.PoolerAdmission != state.AdmitByHBA && state.PoolerAdmissionFor(d.written) == state.AdmitByHBA
	if beginsEnforcing && d.rec.Spec.EndpointIsPooled() && d.hasServers() {
		d.out.addEffect(Effect{
			Kind: state.EffectPossibleLockout, Impact: spec.ImpactLockout, Object: "pooler",
			Text: "can lock out clients that hba does not admit, because the poolers begin to enforce it",
		})
	}
}

// addWidenedHBA names the lines of hba that admit further clients, whether or not one has been seen. Those clients must
// still authenticate, so the effect is cleared. Package impact has the effects of a line that weakens protection.
func (d *reviewer) addWidenedHBA() {
	var lines []string
	for _, i := range impact.WideningHBA(d.rec.Spec, d.written) {
		lines = append(lines, fmt.Sprintf("hba[%d]", i))
	}
	if len(lines) == 0 || !d.hasServers() {
		return
	}
	d.out.addEffect(Effect{
		Kind: state.EffectWiderAccess, Impact: spec.ImpactNone, Object: "postgres", Cleared: true,
		Text: "can admit further clients, through " + strings.Join(lines, ", "),
	})
}
