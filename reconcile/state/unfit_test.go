package state_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestUnfitChange(t *testing.T) {
	lacksLibrary := &pg.DatabaseCheck{Incompatibilities: []pg.Incompatibility{{Kind: pg.LibraryMissing, Database: "d", Name: "x"}}}
	sortsAs2 := &pg.DatabaseCheck{Incompatibilities: []pg.Incompatibility{{Kind: pg.CollationChanged, Recorded: "1", Actual: "2"}}}
	for _, test := range []struct {
		name             string
		primary, standby *pg.DatabaseCheck
		was, want        bool
	}{
		{"a missing library makes a standby unfit", &pg.DatabaseCheck{}, lacksLibrary, false, true},
		{"unless the primary lacks it too", lacksLibrary, lacksLibrary, true, false},
		{"another collation version makes it unfit", &pg.DatabaseCheck{CollationVersions: []string{"1"}}, sortsAs2, false, true},
		{"unless the primary has that version too", &pg.DatabaseCheck{CollationVersions: []string{"2"}}, sortsAs2, true, false},
		{"an unchecked standby stays unfit", &pg.DatabaseCheck{}, nil, true, true},
		{"an incomplete check proves nothing", &pg.DatabaseCheck{}, &pg.DatabaseCheck{Error: "timeout"}, true, true},
		{"it stays unfit without a report of the primary", nil, sortsAs2, true, true},
		{"it stays fit without a report of the primary", nil, sortsAs2, false, false},
		{"a repaired standby is fit, even without a primary", nil, &pg.DatabaseCheck{}, true, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			rec := &state.Record{Primary: "a", Assignments: map[string]state.Assignment{"a": {}, "b": {}}}
			if test.was {
				rec.Unfit = state.UnfitNodes{"b": "an earlier reason", "a": "it was unfit before its promotion", "removed": "x"}
			}
			obs := state.Observed{Nodes: map[string]state.NodeView{
				"a": {Reachable: true, Report: state.Report{HealthFacts: state.HealthFacts{Databases: test.primary}}},
				"b": {Reachable: true, Report: state.Report{HealthFacts: state.HealthFacts{Databases: test.standby}}},
			}}
			if next := state.UnfitChange(rec, obs); next != nil {
				rec.Unfit = *next
			}
			if rec.Unfit.Has("b") != test.want || rec.Unfit.Has("a") || rec.Unfit.Has("removed") {
				t.Errorf("the unfit nodes are %q", rec.Unfit)
			}
			if again := state.UnfitChange(rec, obs); again != nil {
				t.Errorf("the same reports cause another change, to %q", *again)
			}
		})
	}
}
