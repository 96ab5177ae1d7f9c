package planner

import (
	"github.com/ramhq/ram/reconcile/impact"
	"github.com/ramhq/ram/spec"
)

// addDeclaredEffects adds the effects that follow from the current and the desired spec alone.
func (d *reviewer) addDeclaredEffects() {
	if d.rec.Spec == nil || !d.out.isPreview() {
		return
	}
	for _, e := range impact.Of(d.rec.Spec, d.written) {
		// Without a server there are neither clients nor data. Weaker rules will still apply to both.
		if d.hasServers() || e.Impact == spec.ImpactWeaken {
			d.out.addEffect(Effect{Impact: e.Impact, Object: e.Object, Text: e.Text, AtLogin: e.AtLogin})
		}
	}
}
