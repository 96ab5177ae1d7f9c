package filechange_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/source/filechange"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestAWatchedFileIsProposedWhenItWasEdited(t *testing.T) {
	one, two, three := reconciletest.MustSpec(t, "a b"), reconciletest.MustSpec(t, "a b; work_mem=1MB"), reconciletest.MustSpec(t, "a b; work_mem=2MB")
	w := reconciletest.ConvergedWorld(t, "a b")
	if err := w.Accept(two); err != nil {
		t.Fatal(err)
	}
	digests := map[string]string{
		"": "", "older": one.Digest(), "current": two.Digest(), "new": three.Digest(), "unknown": "sha256:00",
	}
	agreed := func(version string) filechange.Baseline {
		revisions := map[string]uint64{"older": 1, "current": 2}
		return filechange.Baseline{Digest: digests[version], Revision: revisions[version]}
	}
	for _, rule := range []struct {
		name, before, now string
		want              filechange.Decision
	}{
		{"the current version", "", "current", filechange.Current},
		{"the current version after an older one", "older", "current", filechange.Current},
		{"an edit", "current", "new", filechange.Edited},
		{"an edit back to an older version", "current", "older", filechange.Edited},
		{"an old copy at startup", "", "older", filechange.Stale},
		{"an old copy that lags behind", "older", "older", filechange.Stale},
		{"a new version of unknown origin", "", "new", filechange.Stale},
		{"an edit after a manual change", "older", "new", filechange.Edited},
		{"an edit of a version that was never applied", "unknown", "new", filechange.Edited},
		{"an edit of a rejected edit", "new", "unknown", filechange.Edited},
	} {
		t.Run(rule.name, func(t *testing.T) {
			if got, _ := filechange.Decide(w.Record, agreed(rule.before), digests[rule.now]); got != rule.want {
				t.Errorf("got %s, want %s", got, rule.want)
			}
		})
	}
	if got, _ := filechange.Decide(&state.Record{}, filechange.Baseline{}, one.Digest()); got != filechange.Edited {
		t.Errorf("the first spec: %s", got)
	}
}

// If such an edit were not stale, a host that reports it later than the other hosts would reapply it after the revert.
func TestAnEditThatWasAppliedAndRevertedIsStale(t *testing.T) {
	one, two := reconciletest.MustSpec(t, "a b"), reconciletest.MustSpec(t, "a b; work_mem=1MB")
	w := reconciletest.ConvergedWorld(t, "a b")
	agreed := filechange.Baseline{Digest: one.Digest(), Revision: w.Record.Revision}
	if got, _ := filechange.Decide(w.Record, agreed, two.Digest()); got != filechange.Edited {
		t.Fatalf("the edit: %s", got)
	}
	for _, c := range []*spec.Cluster{two, one} {
		if err := w.Accept(c); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := filechange.Decide(w.Record, agreed, two.Digest()); got != filechange.Stale {
		t.Errorf("after the edit was applied and reverted: %s", got)
	}
	agreed.Revision = w.Record.Revision
	if got, _ := filechange.Decide(w.Record, agreed, two.Digest()); got != filechange.Edited {
		t.Errorf("edited again after the revert: %s", got)
	}
}

func TestAFileOfUnknownOriginIsProposedAfterItsNextEdit(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	var base filechange.Baseline
	for _, step := range []struct {
		digest string
		want   filechange.Decision
	}{{"x", filechange.Stale}, {"x", filechange.Stale}, {"y", filechange.Edited}, {"y", filechange.Edited}, {"x", filechange.Stale}} {
		var got filechange.Decision
		if got, base = filechange.Decide(w.Record, base, step.digest); got != step.want {
			t.Fatalf("%s is %s, want %s", step.digest, got, step.want)
		}
	}
}

func TestAnEditNeedsAMajorityOfTheWatchingNodes(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	watching := func(edit string, reachable bool) state.NodeView {
		return state.NodeView{Reported: true, Reachable: reachable, Report: state.Report{
			ConfigFacts: state.ConfigFacts{WatchesSpec: true, SpecFileEdit: edit},
		}}
	}
	notWatching := state.NodeView{Reported: true, Reachable: true}
	for name, c := range map[string]struct {
		b, c state.NodeView
		want bool
	}{
		"the only watcher":            {notWatching, notWatching, true},
		"one of three":                {watching("", true), watching("", true), false},
		"two of three":                {watching("x", true), watching("", true), true},
		"three different edits":       {watching("y", true), watching("z", true), false},
		"one of two":                  {watching("", true), notWatching, false},
		"two while the third is down": {watching("x", true), watching("", false), true},
		"an old report":               {watching("x", false), notWatching, false},
		"a new leader":                {state.NodeView{}, notWatching, false},
		"a node that never reported":  {state.NodeView{SinceReport: state.FirstReportLimit}, notWatching, true},
	} {
		obs := state.Observed{Nodes: map[string]state.NodeView{"b": c.b, "c": c.c}}
		if got, missing := filechange.Majority(rec, obs, "a", "x"); got != c.want {
			t.Errorf("%s: got %t without %v", name, got, missing)
		}
	}
}
