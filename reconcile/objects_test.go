package reconcile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestOnlyAnAbsentBlockIsDestructive(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b")
	rec, applied := *w.Record, *w.Record.Spec
	applied.Databases = []spec.Database{{Name: "orders", Schemas: []spec.Schema{{Name: "sales"}}}}
	rec.Spec = &applied
	next := applied
	for _, c := range []struct {
		databases          []spec.Database
		destroyed, warning string
	}{
		{nil, "", "database orders is no longer managed"},
		{[]spec.Database{{Name: "orders", Ensure: spec.Absent}}, "database orders, if it exists", ""},
		{[]spec.Database{{Name: "orders", Schemas: []spec.Schema{{Name: "sales", Ensure: spec.Absent}}}}, "schema orders.sales, if it exists", ""},
	} {
		next.Databases = c.databases
		plan := reconcile.Diff(&next, &rec, w.Observed())
		warnings := fmt.Sprint(plan.Warnings)
		if strings.Join(plan.Destroyed(), "") != c.destroyed || plan.Summary.Destructive != (c.destroyed != "") ||
			!strings.Contains(warnings, c.warning) || c.warning == "" && strings.Contains(warnings, "no longer managed") {
			t.Errorf("%+v: destroys %q, warnings %q", c.databases, plan.Destroyed(), plan.Warnings)
		}
		if pending := spec.PendingObjects(nil, &next, nil); c.destroyed != "" && slices.Contains(pending, next.Objects()[len(next.Objects())-1].Path) {
			t.Errorf("a first revision, which needs no approval, would drop one of %q", pending)
		}
	}
}

func TestAnExtensionWaitsForTheWindowAndOtherObjectsDoNot(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b; window=0 2 * * * for 2h")
	next, obs := *w.Record.Spec, w.Observed()
	next.Databases = []spec.Database{{Name: "orders", Extensions: []spec.Extension{{Name: "pg_stat_statements"}}}}
	report := &state.ObjectReport{Changes: []state.ObjectChange{
		{Path: "database.orders", SQL: "CREATE DATABASE"},
		{Path: "database.orders.extension.pg_stat_statements", SQL: "CREATE EXTENSION", AfterRestart: true},
	}}
	obs.HostChecks, obs.Now = map[string]state.HostCheck{"a": {Objects: report}}, reconciletest.ParseTime(t, "2026-11-20 12:00:00")
	plan := reconcile.Diff(&next, w.Record, obs)
	deferred := map[string]bool{}
	for _, s := range plan.Steps {
		for _, c := range s.SQL {
			deferred[c.SQL] = s.Deferred
		}
	}
	if fmt.Sprint(deferred) != "map[CREATE DATABASE:false CREATE EXTENSION:true]" || !plan.Restarts("a") || !plan.Restarts("b") {
		t.Errorf("%+v", plan.Steps)
	}

	report.Changes[0].SQL = "ALTER DATABASE"
	if reconcile.Diff(&next, w.Record, obs).Base == plan.Base {
		t.Error("other SQL does not make the plan stale")
	}
	report.Conflicts = []state.ObjectConflict{{Path: "database.orders", Text: "encoding cannot change"}}
	if !reconcile.Diff(&next, w.Record, obs).Refused() {
		t.Error("a conflict does not refuse the spec")
	}
}
