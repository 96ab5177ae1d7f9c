// Package feature defines how the core reaches the decisions of optional features, such as the pooler.
//
// Each subpackage has the decisions of one feature, and exports its hooks as a variable Feature. planner.Features lists
// them, and no other part of the core may import such a package, except for the direct calls that the layering test
// lists with their reasons. The work that a feature does on a host is in the package of the same name below
// cmd/internal/feature. Its stored types and their checks are in spec and state.
//
// No feature decides which node is the primary, or when that accepts writes.
package feature

import (
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Feature has the hooks of one feature. All functions are pure.
type Feature struct {
	// Conditions are the feature's rules of health, in the order of display.
	Conditions []Rule
}

// Rule defines one kind of condition. The status, health checks, events, alerts and the reference follow from it.
type Rule struct {
	Code state.ConditionCode
	// Meaning and Remedy are the condition's entry in examples/guides/reference/conditions.md, in Markdown. The
	// Meaning of a condition that is never an alert begins with "Notice:".
	Meaning, Remedy string
	// Check returns the current conditions, without their Code. It is called only if the cluster state has a spec. It
	// is nil if the rule has CheckNode, or if a worker appends the condition to state.Report.Conditions.
	Check func(*state.Record, state.Observed) []state.Condition
	// CheckNode returns the conditions of one reachable member, without their Code and Node. The cluster state may have
	// no spec.
	CheckNode func(rec *state.Record, node string, r state.Report) []state.Condition

	// Reason is the code under which the API's health checks list an error. The default is state.CodeNodeUnhealthy.
	Reason state.Code
	// Delay is how long the condition lasts before it becomes an alert, and EndDelay how long it is absent before the
	// alert ends.
	Delay, EndDelay time.Duration
	// Planned is set if planned work can cause the condition, which then delays its alert.
	Planned PlannedEffect
}

// PlannedEffect is the way in which planned work can cause a condition.
type PlannedEffect int

const (
	// Unplanned is for a condition that planned work does not cause.
	Unplanned PlannedEffect = iota
	// PlannedOutage is an effect on clients. Only work that stops writes causes it.
	PlannedOutage
	// PlannedTransition is a state through which a node passes during work on it, or the cluster during work on any
	// node.
	PlannedTransition
	// PlannedOnPrimary is a state of the cluster that only work on the primary prolongs.
	PlannedOnPrimary
	// PlannedProgress is the work itself, even if it runs in the background.
	PlannedProgress
)

// The usual delays of alerts.
const (
	// ShortDelay exceeds the time that a restart of ramd or of an idle server takes.
	ShortDelay = 10 * time.Second
	// RetryDelay is for a failure that is retried or checked again after some seconds.
	RetryDelay = 30 * time.Second
	// LongDelay is for a state that load or a rollout across the hosts causes briefly.
	LongDelay = 2 * time.Minute
)
