package health

import (
	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/planner"
)

// featureRules returns the rules of the optional features.
func featureRules() (converted []rule) {
	for _, f := range planner.Features {
		for _, r := range f.Conditions {
			converted = append(converted, ruleFrom(r))
		}
	}
	return converted
}

func ruleFrom(r feature.Rule) rule {
	converted := rule{
		code: r.Code, meaning: r.Meaning, remedy: r.Remedy, reason: r.Reason, delay: r.Delay,
		endDelay: r.EndDelay, planned: r.Planned,
	}
	switch {
	case r.Check != nil:
		converted.onCluster = func(c *cluster) List { return r.Check(c.rec, c.obs) }
	case r.CheckNode != nil:
		converted.onNode = func(n node) List { return r.CheckNode(n.rec, n.name, n.view.Report) }
	default:
		// As for reportedRules, the alert must outlast a restart of the ramd that reports the condition.
		converted.endDelay = max(r.EndDelay, retryDelay)
	}
	return converted
}
