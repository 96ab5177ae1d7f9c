package majorupgrade

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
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

// An operator can run a linked standby as a primary while its ramd is down.
func TestALinkedStandbyCountsOnlyWithProvenWAL(t *testing.T) {
	const newSystem = 2
	for _, test := range []struct {
		standing pg.WALStanding
		counts   bool
		failure  string
	}{
		{pg.WALProven, true, ""},
		{pg.WALUnproven, false, state.UnprovenWAL},
	} {
		var report state.Report
		report.Upgrade.Progress = pg.UpgradeConverted
		report.Data = pg.DataDirectory{State: pg.DirCluster, SystemID: newSystem, Standing: test.standing}
		p := planner{upgrade: state.Upgrade{To: state.System{ID: newSystem}}}
		p.Spec = &spec.Cluster{Nodes: []spec.Node{{Name: "a", Priority: 1}, {Name: "b", Priority: 1}}}
		p.Record = &state.Record{Primary: "a", Assignments: map[string]state.Assignment{
			"b": {Node: "b", Duty: state.Detach(state.Replay{})},
		}}
		p.Observed.Nodes = map[string]state.NodeView{"b": {Reachable: true, Report: report}}

		if counts := len(p.convertedCandidates()) == 1; counts != test.counts {
			t.Errorf("standing %q: the standby counts: %t, want %t", test.standing, counts, test.counts)
		}
		if failure := p.conversionFailure("b"); failure != test.failure {
			t.Errorf("standing %q: conversionFailure = %q, want %q", test.standing, failure, test.failure)
		}
	}
}
