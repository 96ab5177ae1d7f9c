package logical_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

var cutoverCases = []testCase{
	{"unusual objects arrive equal, and return", testRoundTrip},
	{"cutovers in both directions lose no write", testNoWriteIsLost},
	{"a cutover that cannot succeed is undone", testFailedCutovers},
	{"an operator's statements clean up the origin", testCleanUpStatements},
	{"a database that was restored to before its cutover opens with safe sequences", testRestoredBeforeCutover},
}

// changeRows changes the objects of harmless.sql.
var changeRows = []string{
	"SELECT add_order()", "DELETE FROM ONLY parent WHERE id = 1", "UPDATE legacy SET id = 1 WHERE id = 1",
	"UPDATE events SET day = day + 9", "TRUNCATE child", `UPDATE "Sales Dept"."Orders" SET mood = 'sad'`,
	"SELECT nextval('restarted')", "SELECT setval('restarted', 5000, false)",
}

func testRoundTrip(t *testing.T, f *fixture) {
	f.load("harmless")
	untouched := f.Footprint(t)
	if findings := f.inspect(); len(findings.Blockers) > 0 {
		t.Fatal(findings.Blockers)
	}
	f.start()
	f.CheckOpen(t, f.Origin)
	f.onOrigin(changeRows...)
	f.wantEqual()
	f.cutOver(logical.OnCluster)
	f.CheckOpen(t, f.Cluster)
	f.CheckEqual(t)

	f.follow()
	f.onCluster(changeRows...)
	f.wantEqual()
	f.cutOver(logical.OnOrigin)
	f.CheckEqual(t)
	f.detach()
	f.CheckOpen(t, f.Origin)
	f.CheckFootprint(t, untouched)
}

func TestMigrationWithoutAWayBack(t *testing.T) {
	runCases(t, migrationtest.Start(t, 15, 15), []testCase{{"from PostgreSQL 15", func(t *testing.T, f *fixture) {
		f.load("harmless")
		pgtest.WantError(t, f.m.Copy(f.context(), f.target(), 1), logical.ErrNotBegun, "no way back to PostgreSQL 15")
		f.m.Cluster.Publisher = nil
		f.start()
		f.onOrigin(changeRows...)
		// A backup of the cluster holds the locks that pg_dump takes on views.
		backup := migrationtest.Connect(t, f.Cluster, migrationtest.Database)
		migrationtest.Run(t, backup, "BEGIN", "SELECT definition FROM pg_views WHERE schemaname LIKE 'ram%'")
		f.wantEqual()
		f.cutOver(logical.OnCluster)
		migrationtest.Run(t, backup, "ROLLBACK")
		f.detach()
		f.CheckOpen(t, f.Cluster)
		f.CheckEqual(t)
	}}})
}

func testNoWriteIsLost(t *testing.T, f *fixture) {
	f.onOrigin("CREATE TABLE ledger (id serial PRIMARY KEY)")
	stop := f.keepWriting("SET synchronous_commit = off; INSERT INTO ledger DEFAULT VALUES")
	f.start()
	const count = "SELECT count(*) FROM ledger"
	for range 2 {
		for _, side := range []struct {
			name logical.Side
			node *pgtest.Node
		}{{logical.OnCluster, f.Cluster}, {logical.OnOrigin, f.Origin}} {
			f.must(f.drain())
			f.CheckOpen(t, nil)
			f.CheckEqual(t)
			before := f.onOrigin(count)
			f.open(side.name)
			pgtest.WaitFor(t, "further writes", func() bool { return migrationtest.AsApp(t, side.node, count) != before })
		}
	}
	acknowledged, failures := stop()
	// A statement that a gate has interrupted may have been committed.
	if rows, _ := strconv.Atoi(f.onOrigin(count)); rows < acknowledged || rows > acknowledged+len(failures) {
		t.Errorf("the origin has %d rows after %d acknowledged writes and the failures %v", rows, acknowledged, failures)
	}
}

func testFailedCutovers(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	app := f.logIn(f.Origin, "BEGIN", addItem, "PREPARE TRANSACTION 'pending'")
	pgtest.WantError(t, f.drain(), nil, "prepared transaction 'pending'")
	migrationtest.Run(t, app, "ROLLBACK PREPARED 'pending'") // its session was not disturbed

	// The last write cannot be applied.
	blocker := migrationtest.Connect(t, f.Cluster, migrationtest.Database)
	f.m.Serial++
	gating := f.m
	ctx, cancel := context.WithCancel(f.context())
	drained := make(chan error, 1)
	go func() {
		drained <- gating.Drain(ctx, time.Minute, func(ctx context.Context) {
			_, _ = blocker.Exec(ctx, "BEGIN; LOCK public.items IN SHARE MODE")
			_, _ = app.Exec(ctx, addItem)
		})
	}()
	// A superuser's session in the migrated database would make the cutover fail.
	pgtest.WaitFor(t, "the gate", func() bool {
		return migrationtest.Exec(t, f.Origin, "", "SELECT has_database_privilege('app', 'shop', 'CONNECT')") == "f"
	})
	// Supervision takes longer than a cutover that would not wait for the write.
	_, _ = f.maintain()
	cancel()
	if err := <-drained; err == nil {
		t.Error("the origin counts as drained, although the cluster lacks a row")
	}
	f.CheckOpen(t, nil)
	migrationtest.Run(t, blocker, "ROLLBACK")
	f.open(logical.OnOrigin)

	// A process that was suspended in the earlier stage can neither gate the origin again, nor detach it.
	pgtest.WantError(t, gating.Drain(f.context(), time.Minute, func(context.Context) {}), logical.ErrSuperseded)
	originErr, _ := gating.Detach(f.context())
	pgtest.WantError(t, originErr, logical.ErrSuperseded)
	f.CheckOpen(t, f.Origin)
}

func testCleanUpStatements(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	untouched := f.Footprint(t)
	f.start()
	f.must(f.drain())
	f.m.Origin.Port = pgtest.FreePort(t)
	originErr, clusterErr := f.m.Detach(f.context())
	pgtest.WantError(t, originErr, nil, "cannot log in to the origin")
	f.must(clusterErr)
	f.asAdmin(f.Origin, append([]string{"SET SESSION AUTHORIZATION " + migrationtest.User}, f.m.CleanUpStatements()...)...)
	f.CheckFootprint(t, untouched)
	f.CheckOpen(t, f.Origin)
}

func testRestoredBeforeCutover(t *testing.T, f *fixture) {
	f.onOrigin(createItems, "CREATE SEQUENCE falling INCREMENT -1")
	f.m.Cluster.Publisher = nil
	f.start()
	f.onOrigin(addItem, "SELECT nextval('falling')")
	f.wantEqual()
	// The cluster's database is as a restore would leave it: gated, and with the sequences of the copy.
	f.m.Serving = logical.OnCluster
	f.m.Serial++
	unreachable := f.m
	unreachable.Origin.Port = pgtest.FreePort(t)
	originErr, clusterErr := unreachable.Detach(f.context())
	pgtest.WantError(t, originErr, nil, "cannot log in to the origin")
	f.must(clusterErr)
	f.CheckOpen(t, f.Origin)

	f.detach()
	f.logIn(f.Cluster, addItem)
	if next := f.onCluster("SELECT nextval('falling')"); next != "-2" {
		t.Errorf("the sequence returns %s", next)
	}
}
