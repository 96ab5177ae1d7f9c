package majorupgrade

import (
	"testing"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

func TestOnlyALastingProblemOfTheFallbackEndsTheUpgrade(t *testing.T) {
	const text = "PostgreSQL does not respond"
	for problem, want := range map[state.Problem]string{
		{Text: text, Attempts: 1}:                   "",
		{Text: text, Attempts: maxStartAttempts}:    "node c: " + text,
		{Text: text, Attempts: 1, Impossible: true}: "node c: " + text,
	} {
		p := planner{upgrade: state.Upgrade{Fallback: "c"}, Input: operation.Input{
			Record: &state.Record{},
			Observed: state.Observed{Nodes: map[string]state.NodeView{"c": {Reachable: true, Report: state.Report{
				AgentFacts: state.AgentFacts{Problem: &problem},
			}}}},
		}}
		if got := p.fallbackFailure(); got != want {
			t.Errorf("%+v: got %q, want %q", problem, got, want)
		}
	}
}
