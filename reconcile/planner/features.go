package planner

import (
	"slices"

	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/feature/endpoint"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/feature/pooler"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
)

// Features lists the decisions of the optional features, in the order of their steps and conditions. This is the only
// list of them, and must not be modified. Other files of the core import one only as the layering test permits.
var Features = []*feature.Feature{
	&endpoint.Feature,
	&pooler.Feature,
	&migration.Feature,
}

// FeatureImpacts returns the last argument of impact.Of and impact.Declarations.
func FeatureImpacts() (tables []impact.AnyTable) {
	for _, f := range Features {
		tables = append(tables, f.Impacts...)
	}
	return tables
}

func featureOperations() (kinds []*operation.Kind) {
	for _, f := range Features {
		kinds = append(kinds, f.Operations...)
	}
	return kinds
}

// featureChanges returns the results of feature.Feature.Advance.
func featureChanges(rec *state.Record, obs state.Observed) (changes []state.StateChange) {
	for _, f := range Features {
		if f.Advance != nil {
			changes = append(changes, f.Advance(rec, obs)...)
		}
	}
	return changes
}

// featureStepOutcome returns the result of feature.Feature.StepOutcome. Both results are zero for a step of the core.
func featureStepOutcome(s state.RunStep, rec *state.Record, obs state.Observed) (succeeded bool, failure string) {
	if f := featureOfStep(s.Kind); f != nil {
		return f.StepOutcome(s, rec, obs)
	}
	return false, ""
}

// featureOfStep returns the feature that has a kind of step, or nil.
func featureOfStep(kind state.StepKind) *feature.Feature {
	for _, f := range Features {
		if slices.Contains(f.Steps, kind) {
			return f
		}
	}
	return nil
}
