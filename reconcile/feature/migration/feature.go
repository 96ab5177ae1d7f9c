package migration

import (
	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
)

// Feature has the hooks of migrations.
var Feature = feature.Feature{
	Impacts:     []impact.AnyTable{impacts},
	Reject:      rejections,
	Plan:        plan,
	Operations:  []*operation.Kind{&Kind},
	Advance:     Advance,
	Steps:       []state.StepKind{state.StepCopy, state.StepCutover, state.StepDetach},
	StepOutcome: StepOutcome,
	Conditions:  conditions,
}
