package state

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/spec"
)

// specWithOrigin returns a spec with the database orders, after a change, which may be nil.
func specWithOrigin(change func(*spec.Cluster, *spec.Database)) *spec.Cluster {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 17
	c.Databases = []spec.Database{{Name: "orders", Origin: &spec.Origin{Host: "db", User: "migrator"}}}
	if change != nil {
		change(c, &c.Databases[0])
	}
	return c
}

func recordWithMigration(c *spec.Cluster) *Record {
	rec := &Record{Spec: c, Term: 4}
	rec.Migrations = rec.MigrationsWith(c, 1)
	return rec
}

func TestChangesOfAMigrationKeepOneSideOpen(t *testing.T) {
	passed := MigrationComparison{At: time.Unix(1, 0)}
	commit := func(r MigrationReport) MigrationChange {
		return MigrationChange{Stage: MigrationOpen, Commit: true, Drained: &r}
	}
	drained := MigrationReport{ID: "m", Serial: 7, Term: 4, Result: MigrationDone}
	for name, c := range map[string]struct {
		migration Migration
		change    MigrationChange
		wantErr   string
	}{
		"the end of a removal":          {Migration{Stage: MigrationRemove}, MigrationChange{}, ""},
		"an end without a removal":      {Migration{Stage: MigrationDetached}, MigrationChange{}, "ends a migration"},
		"a gate":                        {Migration{Stage: MigrationFollow, Comparison: passed}, MigrationChange{Stage: MigrationGate}, ""},
		"a gate without comparison":     {Migration{Stage: MigrationFollow}, MigrationChange{Stage: MigrationGate}, "passed comparison"},
		"a gate of a stopped migration": {Migration{Stage: MigrationDetached, Comparison: passed}, MigrationChange{Stage: MigrationGate}, "passed comparison"},
		"a gate that is undone":         {Migration{Stage: MigrationGate}, MigrationChange{Stage: MigrationOpen}, ""},
		"a gate that is left":           {Migration{Stage: MigrationGate}, MigrationChange{Stage: MigrationFollow}, "stay gated"},
		"a removal while opening":       {Migration{Stage: MigrationOpen}, MigrationChange{Stage: MigrationRemove}, ""},
		"a detach while opening":        {Migration{Stage: MigrationOpen}, MigrationChange{Stage: MigrationDetach}, "still be gated"},
		"a new copy":                    {Migration{Stage: MigrationDetached, Serving: spec.SideOrigin}, MigrationChange{Stage: MigrationCopy}, ""},
		"a new copy after a cutover":    {Migration{Stage: MigrationFollow, Serving: spec.SideCluster}, MigrationChange{Stage: MigrationCopy}, "discard"},
		"a commit":                      {Migration{Stage: MigrationGate}, commit(drained), ""},
		"a commit without a gate":       {Migration{Stage: MigrationFollow}, commit(drained), "drained"},
		"a commit without a report":     {Migration{Stage: MigrationGate}, MigrationChange{Stage: MigrationOpen, Commit: true}, "drained"},
		"a commit of a failed drain":    {Migration{Stage: MigrationGate}, commit(MigrationReport{ID: "m", Serial: 7, Term: 4, Result: MigrationFailed}), "drained"},
		"a commit of an old drain":      {Migration{Stage: MigrationGate}, commit(MigrationReport{ID: "m", Serial: 6, Term: 4, Result: MigrationDone}), "drained"},
		"a commit of another migration": {Migration{Stage: MigrationGate}, commit(MigrationReport{ID: "x", Serial: 7, Term: 4, Result: MigrationDone}), "drained"},
		"a commit of an old primary":    {Migration{Stage: MigrationGate}, commit(MigrationReport{ID: "m", Serial: 7, Term: 3, Result: MigrationDone}), "term 3"},
	} {
		c.migration.ID = "m"
		c.migration.Serial = 7
		err := (&Record{Term: 4}).checkMigrationChange(c.migration, c.change)
		if (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got %v, want %q", name, err, c.wantErr)
		}
	}
}

func TestACommitExchangesTheSidesOnce(t *testing.T) {
	before := []Migration{{ID: "m", Serial: 7, Stage: MigrationGate, Serving: spec.SideOrigin, Comparison: MigrationComparison{At: time.Unix(1, 0)}}}
	rec := &Record{Term: 4, Migrations: before}
	change := before[0].Enter(MigrationOpen)
	change.Commit = true
	change.Drained = &MigrationReport{ID: "m", Serial: 7, Term: 4, Result: MigrationDone}
	if err := rec.changeMigration(time.Time{}, change); err != nil {
		t.Fatal(err)
	}
	if m := rec.Migrations[0]; m.Serving != spec.SideCluster || m.Serial != 8 || m.Comparison.Passed() {
		t.Errorf("got %+v", m)
	}
	if before[0].Serial != 7 {
		t.Error("the previous cluster state was modified")
	}
	if err := rec.changeMigration(time.Time{}, change); !errors.Is(err, ErrStale) {
		t.Errorf("the second commit returns %v, want ErrStale", err)
	}
}

func TestACutoverDoesNotReplaceAnother(t *testing.T) {
	rec := &Record{Migrations: []Migration{{ID: "first", Stage: MigrationFollow}, {ID: "second", Stage: MigrationFollow}}}
	start := func(m Migration) error {
		operation := &OperationUpdate{Kind: "cutover", Phase: Phase{Name: "compare"}}
		return rec.applyOperationChange(time.Time{}, "ann", StateChange{Operation: operation, Migration: m.Enter(MigrationCompare)})
	}
	if err := start(rec.Migrations[0]); err != nil {
		t.Fatal(err)
	}
	if err := start(rec.Migrations[1]); !errors.Is(err, ErrStale) {
		t.Errorf("the second cutover returns %v, want ErrStale", err)
	}
}

func TestMigrationRejection(t *testing.T) {
	type change = func(*spec.Cluster, *spec.Database)
	remove := func(_ *spec.Cluster, d *spec.Database) { d.Origin = nil }
	for name, c := range map[string]struct {
		change change
		want   string
	}{
		"no change":            {nil, ""},
		"the removal":          {remove, ""},
		"another host":         {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Host = "new" }, ""},
		"the default database": {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Database = "orders" }, ""},
		"another database":     {func(_ *spec.Cluster, d *spec.Database) { d.Origin.Database = "sales" }, "its database or user"},
		"another user":         {func(_ *spec.Cluster, d *spec.Database) { d.Origin.User = "ann" }, "its database or user"},
		"a drop":               {func(_ *spec.Cluster, d *spec.Database) { *d = spec.Database{Name: "orders", Ensure: spec.Absent} }, "dropped"},
		"a rename":             {func(_ *spec.Cluster, d *spec.Database) { *d = spec.Database{Name: "new", RenamedFrom: "orders"} }, "renamed"},
		"an upgrade":           {func(c *spec.Cluster, _ *spec.Database) { c.Postgres.Version++ }, "upgraded"},
		"a release":            {func(c *spec.Cluster, _ *spec.Database) { c.ReleaseTo = spec.ReleaseToService }, "released"},
	} {
		got := recordWithMigration(specWithOrigin(nil)).MigrationRejection(specWithOrigin(c.change))
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}

	removing := recordWithMigration(specWithOrigin(nil))
	removing.Spec = specWithOrigin(remove)
	if got := removing.MigrationRejection(specWithOrigin(nil)); !strings.Contains(got, "still being removed") {
		t.Errorf("a new block during a removal: got %q", got)
	}
	upgrading := &Record{Spec: specWithOrigin(remove), Upgrade: &Upgrade{}}
	if got := upgrading.MigrationRejection(specWithOrigin(nil)); !strings.Contains(got, "major upgrade") {
		t.Errorf("a new block during an upgrade: got %q", got)
	}
	for serving, isRejected := range map[spec.Side]bool{spec.SideOrigin: false, spec.SideCluster: true} {
		rec := recordWithMigration(specWithOrigin(func(_ *spec.Cluster, d *spec.Database) { d.Origin.Reverse = new(false) }))
		rec.Migrations[0].Serving = serving
		if got := rec.MigrationRejection(specWithOrigin(nil)); (got != "") != isRejected {
			t.Errorf("turning reverse on while the %s serves: got %q", serving, got)
		}
	}
}

func TestOnlyAChangeOfServeFromRequestsACutover(t *testing.T) {
	serving := func(side spec.Side) *spec.Cluster {
		return specWithOrigin(func(_ *spec.Cluster, d *spec.Database) { d.Origin.ServeFrom = side })
	}
	const origin, cluster = spec.SideOrigin, spec.SideCluster
	for _, c := range []struct{ was, pending, is, want spec.Side }{
		{"", "", cluster, cluster},
		{cluster, "", cluster, ""}, // the cutover has failed
		{cluster, cluster, cluster, cluster},
		{cluster, cluster, "", ""},
		{cluster, cluster, origin, origin},
	} {
		rec := recordWithMigration(serving(c.was))
		rec.Migrations[0].Requested = c.pending
		got := rec.MigrationsWith(serving(c.is), 2)[0]
		if got.Requested != c.want || got.ID != rec.Migrations[0].ID || rec.Migrations[0].Requested != c.pending {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestANewMigrationBeginsWithACopy(t *testing.T) {
	rec, c := &Record{MinGeneration: 3}, specWithOrigin(nil)
	m := rec.MigrationsWith(c, 1)[0]
	if m.Stage != MigrationCopy || m.Serving != spec.SideOrigin || m.Generation != 3 || m.Origin.Database != "orders" {
		t.Errorf("got %+v", m)
	}
	if later := rec.MigrationsWith(c, 2)[0]; later.ID == m.ID {
		t.Errorf("a later migration of the database has the ID %s too", m.ID)
	}
}

func TestFormat6HasNoMigrations(t *testing.T) {
	rec := recordWithMigration(specWithOrigin(nil))
	rec.Format = 6
	if _, newer := InFormat(rec.Spec, 6); len(newer) != 1 || !strings.HasSuffix(newer[0].Path, ".origin") {
		t.Errorf("the newer fields of the spec are %v", newer)
	}
	if err := rec.checkFields(); err == nil || !strings.Contains(err.Error(), "needs cluster version 7") {
		t.Errorf("got %v", err)
	}
}
