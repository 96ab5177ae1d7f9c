package planner_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestOnlyAnAbsentBlockIsDestructive(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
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
		plan := planner.Diff(&next, &rec, w.Observed())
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

func TestADropWarnsIfNoBackupLeadsToItsRestorePoint(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	archiving := *w.Record.Spec
	archiving.Repositories = []spec.Repository{{Name: "main", URL: "file:///backups"}}
	archiving.Archive = &spec.Archive{Repository: "main"}
	next := archiving
	next.Databases = []spec.Database{{Name: "orders", Ensure: spec.Absent}}
	for name, c := range map[string]struct {
		applied *spec.Cluster
		problem *state.RebuildProblem
		warns   bool
	}{
		"a backup":        {&archiving, nil, false},
		"a gap in a copy": {&archiving, &state.RebuildProblem{Copy: "far"}, false},
		"no backup":       {&archiving, &state.RebuildProblem{NoBackup: true}, true},
		"a gap":           {&archiving, &state.RebuildProblem{Reason: "a gap"}, true},
		"a new archive":   {w.Record.Spec, nil, true},
	} {
		rec, obs := *w.Record, w.Observed()
		primary := obs.Nodes[rec.Primary]
		rec.Spec, primary.Report.Rebuild = c.applied, c.problem
		obs.Nodes[rec.Primary] = primary
		if got := fmt.Sprint(planner.Diff(&next, &rec, obs).Warnings); strings.Contains(got, "may be final") != c.warns {
			t.Errorf("%s: the warnings are %s", name, got)
		}
	}
}

func TestOnlyPreloadedExtensionsAwaitWindow(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b; window=0 2 * * * for 2h")
	next, obs := *w.Record.Spec, w.Observed()
	next.Databases = []spec.Database{{Name: "orders", Extensions: []spec.Extension{{Name: "pg_stat_statements"}}}}
	report := &state.ObjectReport{Changes: []state.ObjectChange{
		{Path: "database.orders", SQL: "CREATE DATABASE"},
		{Path: "database.orders.extension.pg_stat_statements", SQL: "CREATE EXTENSION", AfterRestart: true},
	}}
	obs.HostChecks, obs.Now = map[string]state.HostCheck{"a": {Objects: report}}, reconciletest.ParseTime(t, "2026-11-20 12:00:00")
	plan := planner.Diff(&next, w.Record, obs)
	deferred := map[string]bool{}
	for _, s := range plan.Steps {
		for _, c := range s.SQL {
			deferred[c.SQL] = s.Deferred
		}
	}
	if fmt.Sprint(deferred) != "map[CREATE DATABASE:false CREATE EXTENSION:true]" || !plan.Restarts("a") || !plan.Restarts("b") {
		t.Errorf("got steps %+v; want both nodes restarted, and only CREATE EXTENSION deferred", plan.Steps)
	}

	report.Changes[0].SQL = "ALTER DATABASE"
	if planner.Diff(&next, w.Record, obs).Base == plan.Base {
		t.Error("different SQL does not make the plan stale")
	}
	report.Conflicts = []state.ObjectConflict{{Path: "database.orders", Text: "encoding cannot change"}}
	if !planner.Diff(&next, w.Record, obs).Rejected() {
		t.Error("a conflict does not reject the spec")
	}
}

func TestAnApprovedDropDoesNotMoveToARenamedDatabase(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, applied := *w.Record, *w.Record.Spec
	absent := []spec.Schema{{Name: "public", Ensure: spec.Absent}}
	applied.Databases = []spec.Database{{Name: "scratch", Schemas: absent}}
	rec.Spec, rec.PendingObjects = &applied, []string{"database.scratch.schema.public"}
	next := applied
	next.Databases = []spec.Database{{Name: "scratch", RenamedFrom: "orders", Schemas: absent}}
	if plan := planner.Diff(&next, &rec, w.Observed()); !plan.Summary.Destructive || !strings.Contains(fmt.Sprint(plan.Destroyed()), "renamed from orders") {
		t.Errorf("destroys %q", plan.Destroyed())
	}
	if pending := spec.PendingObjects(&next, &applied, nil); slices.Contains(pending, rec.PendingObjects[0]) {
		t.Errorf("removing renamed_from repeats the drop: %q", pending)
	}
}

func TestRemovingAnAbsentBlockWithdrawsItsDrop(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, applied := *w.Record, *w.Record.Spec
	applied.Databases = []spec.Database{{Name: "orders", Ensure: spec.Absent}}
	rec.Spec, rec.PendingObjects = &applied, []string{"database.orders"}
	if plan := planner.Diff(w.Record.Spec, &rec, w.Observed()); plan.Empty() || plan.Summary.Destructive {
		t.Errorf("got the changes %+v, want one that destroys nothing", plan.Changes)
	}
}

func TestObjectsCannotShareAPath(t *testing.T) {
	c := *reconciletest.ConvergedWorld(t, "a b").Record.Spec
	c.Databases = []spec.Database{{Name: "d", Schemas: []spec.Schema{{Name: "s"}}}, {Name: "d.schema.s", Ensure: spec.Absent}}
	if problems := fmt.Sprint(c.Validate()); !strings.Contains(problems, "schema d.s and database d.schema.s have the same path") {
		t.Error(problems)
	}
}

func TestRejectionsNameTheirObject(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	next, obs := *w.Record.Spec, w.Observed()
	next.Databases = []spec.Database{{Name: "orders", Encoding: "LATIN1", Extensions: []spec.Extension{{Name: "postgis"}}}}
	obs.HostChecks = map[string]state.HostCheck{"a": {
		Findings: []state.HostFinding{{Object: "extension orders.postgis", Text: "it is not installed"}},
		Objects:  &state.ObjectReport{Conflicts: []state.ObjectConflict{{Path: "database.orders", Text: "encoding cannot change"}}},
	}}
	blocked := planner.Diff(&next, w.Record, obs).Blocked
	if len(blocked) != 2 || blocked[0].Object != "extension orders.postgis" || blocked[1].Object != "database orders" {
		t.Errorf("got blockers %+v, want one for the extension and one for the database", blocked)
	}
}

func TestRemovingAnExtensionBlockKeepsItsLibrary(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	version := func(parameter string, extensions ...spec.Extension) *spec.Cluster {
		c := *w.Record.Spec
		c.Databases = []spec.Database{{Name: "orders", Extensions: extensions}}
		if parameter != "" {
			c.Postgres.Parameters = map[string]string{spec.LibrariesParameter: parameter}
		}
		return &c
	}
	audit, cron := spec.Extension{Name: "pgaudit"}, spec.Extension{Name: "pg_cron"}
	rec := w.Record
	for _, step := range []struct {
		name               string
		spec               *spec.Cluster
		applied            bool
		libraries, warning string
	}{
		{"declared", version("", audit, cron), true, "[pgaudit pg_cron]", ""},
		{"removed", version("", cron), true, "[pgaudit pg_cron]", "library pgaudit stays preloaded"},
		{"absent", version("", spec.Extension{Name: "pg_cron", Ensure: spec.Absent}), true, "[pgaudit]", "library pg_cron is no longer preloaded"},
		{"declared again", version("", cron), false, "[pgaudit pg_cron]", ""},
		{"removed before it was applied", version(""), true, "[pgaudit]", "library pg_cron is no longer preloaded"},
		{"listed in the parameter", version("pgaudit"), true, "[]", ""},
	} {
		warnings := fmt.Sprint(planner.Diff(step.spec, rec, w.Observed()).Warnings)
		rec = reconciletest.Apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: step.spec, Base: rec.Revision}})
		if step.applied {
			rec.PendingObjects = nil
		}
		if fmt.Sprint(rec.Libraries) != step.libraries || !strings.Contains(warnings, step.warning) ||
			step.warning == "" && strings.Contains(warnings, "library") {
			t.Errorf("%s: libraries %q, warnings %s", step.name, rec.Libraries, warnings)
		}
	}
}

func TestARenameIsJudgedByItsOutcome(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	version := func(name, from string, schema spec.Schema) *spec.Cluster {
		c := *w.Record.Spec
		c.Databases = []spec.Database{{Name: name, RenamedFrom: from, Owner: "app", Schemas: []spec.Schema{schema}}}
		return &c
	}
	sales := spec.Schema{Name: "sales"}
	retail := spec.Schema{Name: "retail", RenamedFrom: "sales"}
	const database, schema = "database.shop", "database.shop.schema.retail"
	for _, c := range []struct {
		rule             string
		pending, waiting []string
		next             *spec.Cluster
		rejection        string
	}{
		{"a revert withdraws", []string{database, schema}, []string{database, schema}, version("orders", "", sales), ""},
		{"both have happened", nil, nil, version("orders", "", sales), "database orders was renamed to shop"},
		{"the outcome is unknown", []string{database}, nil, version("orders", "", sales), "orders may have been renamed"},
		{"the remedy for an unknown outcome", []string{database}, nil, version("orders", "shop", retail), ""},
		{"only the schema was renamed", []string{database}, []string{database}, version("orders", "", sales), "schema orders.sales was renamed"},
		{"renamed_from is removed early", []string{database}, []string{database}, version("shop", "", retail), "has not been renamed to shop yet"},
		{"a second rename assumes the first", []string{database}, []string{database}, version("store", "shop", retail), `use renamed_from = "orders"`},
		{"a second rename replaces the first", []string{database}, []string{database}, version("store", "orders", retail), ""},
	} {
		rec := w.Record
		for _, revision := range []*spec.Cluster{version("orders", "", sales), version("shop", "orders", retail)} {
			rec = reconciletest.Apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: revision, Base: rec.Revision}})
		}
		rec.PendingObjects = c.pending
		rec.WaitingObjects = c.waiting
		plan := planner.Diff(c.next, rec, w.Observed())
		if plan.Rejected() != (c.rejection != "") || !strings.Contains(fmt.Sprint(plan.Blocked), c.rejection) {
			t.Errorf("%s: got blockers %v, want %q", c.rule, plan.Blocked, c.rejection)
		}
		if effects := planner.UnrestoredEffects(rec, c.next); !plan.Rejected() && len(effects) > 0 {
			t.Errorf("%s: the spec needs an approval, because it %q", c.rule, effects)
		}
	}
}

// withDatabase returns a copy of a spec with one database.
func withDatabase(c *spec.Cluster, db spec.Database) *spec.Cluster {
	next := *c
	next.Databases = []spec.Database{db}
	return &next
}

func TestOnlyAnApplyOfTheSameSpecReleasesAHeldRename(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b").Record
	apply := func(c *spec.Cluster) {
		rec = reconciletest.Apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{
			Spec: c, Base: rec.Revision, Trigger: state.TriggerApply, Steps: []state.RunStep{{ID: "objects/a"}},
		}})
	}
	apply(withDatabase(rec.Spec, spec.Database{Name: "shop", RenamedFrom: "orders"}))
	rec.WaitingObjects = []string{"database.shop"}

	unrelated := *rec.Spec
	unrelated.Postgres.Parameters = map[string]string{"work_mem": "8MB"}
	apply(&unrelated)
	if len(rec.WaitingObjects) == 0 {
		t.Error("another change has released the rename")
	}
	apply(&unrelated)
	if len(rec.WaitingObjects) > 0 {
		t.Error("an apply of the same spec has not released the rename")
	}
}

func TestARenameIsShownAsAnUpdate(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	rec.Spec = withDatabase(rec.Spec, spec.Database{Name: "orders"})
	plan := planner.Diff(withDatabase(rec.Spec, spec.Database{Name: "shop", RenamedFrom: "orders"}), &rec, w.Observed())
	if plan.Summary.Create != 0 || plan.Summary.Update != 1 {
		t.Errorf("the changes are %+v, want one update", plan.Changes)
	}
}

func TestARenamedDatabaseAddsOnlyItsNewContents(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	rec.Spec = withDatabase(rec.Spec, spec.Database{Name: "orders", Extensions: []spec.Extension{{Name: "pg_trgm"}}})
	extensions := []spec.Extension{{Name: "pg_trgm"}, {Name: "citext"}}
	next := withDatabase(rec.Spec, spec.Database{Name: "shop", RenamedFrom: "orders", Extensions: extensions})
	var got []string
	for _, c := range planner.Diff(next, &rec, w.Observed()).Changes {
		got = append(got, fmt.Sprint(c.Action, " ", c.Object))
	}
	if want := []string{"update database shop", "create extension shop.citext"}; !slices.Equal(got, want) {
		t.Errorf("the changes are %q, want %q", got, want)
	}
}

func TestAFirstGrantBlockThatRevokesManualPrivilegesIsALockout(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	rec.Spec = withDatabase(rec.Spec, spec.Database{Name: "orders"})
	grant := spec.Grant{Role: "app", On: spec.OnTables, Schema: "public", Privileges: []string{"select"}}
	next := withDatabase(rec.Spec, spec.Database{Name: "orders", Grants: []spec.Grant{grant}})
	for sql, want := range map[string]bool{"GRANT SELECT ON t TO app": false, "REVOKE INSERT ON t FROM app": true} {
		obs := w.Observed()
		report := &state.ObjectReport{Changes: []state.ObjectChange{{Path: "database.orders.grant.app", SQL: sql}}}
		obs.HostChecks = map[string]state.HostCheck{"a": {Objects: report}}
		effects := planner.Diff(next, &rec, obs).Effects
		if got := len(effects) == 1 && effects[0].Impact == spec.ImpactLockout; got != want {
			t.Errorf("with %s, the effects are %+v", sql, effects)
		}
	}
}

func TestAServiceThatReturnsFromAnExtractionIsNotRedeclared(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, dropped := *w.Record, *w.Record.Spec
	dropped.Roles = []spec.Role{{Name: "store", Ensure: spec.Absent}}
	dropped.Databases = []spec.Database{{Name: "store", Ensure: spec.Absent}}
	rec.Spec = &dropped
	for renamedFrom, want := range map[string]int{"": 2, "store_restored": 0} {
		next := dropped
		next.Roles = []spec.Role{{Name: "store"}}
		next.Databases = []spec.Database{{Name: "store", Owner: "store", RenamedFrom: renamedFrom}}
		warnings := strings.Join(planner.Diff(&next, &rec, w.Observed()).Warnings, "\n")
		if strings.Count(warnings, "does not undo its drop") != want {
			t.Errorf("renamed_from = %q: want %d such warnings in:\n%s", renamedFrom, want, warnings)
		}
	}
}
