package approval_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// A watched file has no source block. The tests of package gitsync cover the other levels.
func TestASpecWithoutASourceHasTheDefaultLevel(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	unprotected := reconciletest.MustSpec(t, "a b c")
	unprotected.Protect = []string{spec.ProtectBackups}
	for want, next := range map[string]*spec.Cluster{
		"":                            reconciletest.MustSpec(t, "a b c; max_connections=200"),
		"destroys the data on node c": reconciletest.MustSpec(t, "a b"),
		"changes protect":             unprotected,
	} {
		got := strings.Join(approval.Effects(w.Record, next, planner.Diff(next, w.Record, w.Observed())).Texts(), "; ")
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAnInterruptionNeedsApprovalOutsideTheWindows(t *testing.T) {
	const base = "a b c; window=0 2 * * * for 2h"
	w := reconciletest.ConvergedWorld(t, base+"; statement_timeout=2min")
	next := reconciletest.MustSpec(t, base+"; statement_timeout=1min")
	for now, want := range map[string]int{"2026-01-31 02:30:00": 0, "2026-01-31 12:00:00": 1} {
		obs := w.Observed()
		obs.Now = reconciletest.ParseTime(t, now)
		if got := approval.Effects(w.Record, next, planner.Diff(next, w.Record, obs)); len(got) != want {
			t.Errorf("at %s: got %q, want %d effects", now, got, want)
		}
	}
}

// Otherwise each approval would lack the effects of the other plan, and the spec would wait forever.
func TestAnApprovalCoversThePlansBeforeAndAfterIt(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	next := reconciletest.MustSpec(t, "a b c")
	plan := func(_ *spec.Cluster, stage approval.Stage) planner.Plan {
		text := map[approval.Stage]string{approval.Unapproved: "before", approval.Approved: "after"}[stage]
		return planner.Plan{Effects: []planner.Effect{{Impact: spec.ImpactLockout, Text: text}}}
	}
	for isApproved, want := range map[bool]string{false: "before", true: "before after"} {
		_, effects := approval.Review(w.Record, next, plan, func(state.Effects) bool { return isApproved })
		if got := strings.Join(effects.Texts(), " "); got != want {
			t.Errorf("approved = %t: got %q, want %q", isApproved, got, want)
		}
	}
}

func TestAClearedLockoutNeedsNoApproval(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; max_connections=200")
	next := reconciletest.MustSpec(t, "a b c")
	for cleared, want := range map[bool]int{false: 1, true: 0} {
		plan := planner.Plan{Effects: []planner.Effect{{Impact: spec.ImpactLockout, Text: "can lock out", Cleared: cleared}}}
		if got := approval.Effects(w.Record, next, plan); len(got) != want {
			t.Errorf("cleared = %t: got %q, want %d effects", cleared, got, want)
		}
	}
}

// An approval is bound to the texts of the effects, and a lost node is often replaced within its removal timeout.
func TestTheRemovalOfALostNodeHasTheSameEffectsAtAnyTime(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	next := reconciletest.MustSpec(t, "a b d")
	want := approval.Effects(w.Record, next, planner.Diff(next, w.Record, w.Observed()))
	for _, silence := range []time.Duration{planner.RemovalTimeout / 2, 2 * planner.RemovalTimeout} {
		obs := w.Observed()
		lost := obs.Nodes["c"]
		lost.Reachable = false
		lost.SinceReport = silence
		obs.Nodes["c"] = lost
		if got := approval.Effects(w.Record, next, planner.Diff(next, w.Record, obs)); !slices.Equal(got, want) {
			t.Errorf("after %s: got %q, want %q", silence, got, want)
		}
	}
}

func TestOnlyAWarningThatTheSpecCausesNeedsApproval(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c; shared_buffers=3GB")
	plan := func(c *spec.Cluster, _ approval.Stage) planner.Plan {
		obs := w.Observed()
		obs.HostChecks = map[string]state.HostCheck{"a": {Memory: 4 << 30, CPUs: 2}}
		if c != w.Record.Spec {
			obs.HostChecks["b"] = state.HostCheck{Unchecked: "its ramd does not respond"}
		}
		return planner.Diff(c, w.Record, obs)
	}
	for workMem, want := range map[string]string{"8MB": "", "512MB": "causes a warning: node a: work_mem = 512MB"} {
		next := reconciletest.MustSpec(t, "a b c; shared_buffers=3GB; work_mem="+workMem)
		reviewed, effects := approval.Review(w.Record, next, plan, func(state.Effects) bool { return true })
		got := approval.Join(effects.Texts())
		if (got == "") != (want == "") || !strings.HasPrefix(got, want) || len(reviewed.Warnings) != 2+len(effects) {
			t.Errorf("got %q with the warnings %q, want %q", got, reviewed.Warnings, want)
		}
	}
}

func TestAWarningOfTheValidationNeedsApprovalOnce(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	withWorkMem := func(parameters string) *spec.Cluster {
		c := reconciletest.MustSpec(t, "a b c; "+parameters)
		c.Postgres.Resources = spec.Resources{Memory: 512 << 20}
		return c
	}
	for _, c := range []struct{ from, to, want string }{
		{"work_mem=2MB", "work_mem=4MB", ""},
		{"work_mem=4MB", "work_mem=8MB", "causes a warning: work_mem = 8MB"},
		{"work_mem=8MB", "work_mem=8MB; log_checkpoints=on", ""},
	} {
		rec := *w.Record
		rec.Spec = withWorkMem(c.from)
		noWarnings := func(*spec.Cluster, approval.Stage) planner.Plan { return planner.Plan{} }
		_, effects := approval.Review(&rec, withWorkMem(c.to), noWarnings, func(state.Effects) bool { return true })
		if got := approval.Join(effects.Texts()); (got == "") != (c.want == "") || !strings.HasPrefix(got, c.want) {
			t.Errorf("from %s to %s: got %q, want %q", c.from, c.to, got, c.want)
		}
	}
}

func TestTheKindOfAnEffectDecidesAndNotItsText(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	next := reconciletest.MustSpec(t, "a b c; work_mem=8MB")
	for _, c := range []struct {
		kind state.EffectKind
		text string
		want string
	}{
		{state.EffectPossibleLockout, "might exclude clients", "this change may wait"},
		{state.EffectLockout, "can lock out app", "this change will wait"},
		{state.EffectRestriction, "causes a warning: none", "this change will wait"},
		{"", "can lock out clients", "this change will wait"},
	} {
		plan := planner.Plan{Effects: []planner.Effect{{Kind: c.kind, Impact: spec.ImpactLockout, Text: c.text}}}
		got := approval.Forecast(w.Record, next, plan, func() planner.Plan { return planner.Plan{} })
		if len(got) != 1 || !strings.HasPrefix(got[0], c.want) {
			t.Errorf("an effect of the kind %q with the text %q: got %q, want %q", c.kind, c.text, got, c.want)
		}
	}
}

func TestADropIsTheOnlyReasonAboutItsObject(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, current := *w.Record, *w.Record.Spec
	current.Roles = []spec.Role{{Name: "app"}, {Name: "store", Login: true}}
	current.Databases = []spec.Database{{Name: "store", Owner: "store"}}
	rec.Spec = &current
	next := current
	next.Roles = []spec.Role{{Name: "app", Login: true}, {Name: "store", Ensure: spec.Absent}}
	next.Databases = []spec.Database{{Name: "store", Ensure: spec.Absent}}

	got := approval.Effects(&rec, &next, planner.Diff(&next, &rec, w.Observed())).Texts()
	want := []string{
		"destroys role store, if it exists", "destroys database store, if it exists",
		"changes role.app.login, which is not routine",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	// A plan that lacks the drop must not let it pass.
	got = approval.Effects(&rec, &next, planner.Plan{}).Texts()
	if !slices.Contains(got, "changes database.store.ensure, which is not routine") {
		t.Errorf("without a destructive plan, got %q", got)
	}
}
