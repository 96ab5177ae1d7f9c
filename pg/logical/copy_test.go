package logical_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

var copyCases = []testCase{
	{"a database that is no copy is never replaced", testExistingDatabase},
	{"a canceled copy leaves nothing", testCanceledCopy},
	{"an interrupted copy keeps its rows, and catches up with changes", testResumedCopy},
	{"a copy outlasts a truncation, a new partition and lost sessions", testDisturbedCopy},
	{"text arrives in another encoding", testOtherEncoding},
	{"extreme values arrive in the binary format", testBinaryFormat},
	{"a changed table is copied again", testResumeAfterSchemaChange},
	{"a copy resumes after its constraints were added", testResumeAfterConstraints},
	{"a failure that discards the copy is no progress", testFailureWithoutProgress},
}

func testExistingDatabase(t *testing.T, f *fixture) {
	migrationtest.Exec(t, f.Cluster, "", "CREATE DATABASE shop OWNER app")
	f.onCluster(createItems)
	pgtest.WantError(t, f.m.Copy(f.context(), f.target(), 1), logical.ErrNotBegun, "is not a copy of this migration")
	f.detach()
	if count := f.onCluster("SELECT count(*) FROM items"); count != "100" {
		t.Errorf("the database has %s rows", count)
	}
}

// copyUntil runs a copy with one job, and cancels it when its progress satisfies a condition.
func (f *fixture) copyUntil(isFarEnough func(activity string, done, total pg.Bytes) bool) {
	f.t.Helper()
	ctx, cancel := context.WithCancel(f.context())
	defer cancel()
	m := f.m
	m.Progress = func(activity string, done, total pg.Bytes) {
		if isFarEnough(activity, done, total) {
			cancel()
		}
	}
	if err := m.Copy(ctx, f.target(), 1); err == nil || ctx.Err() == nil {
		f.t.Fatalf("the copy was not canceled: %v", err)
	}
}

func testCanceledCopy(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	untouched := f.Footprint(t)
	f.copyUntil(func(activity string, _, _ pg.Bytes) bool { return strings.HasPrefix(activity, "restoring") })
	f.detach()
	f.CheckFootprint(t, untouched)
	leftovers := migrationtest.Exec(t, f.Cluster, "", `SELECT datname FROM pg_database WHERE oid >= 16384
		UNION ALL SELECT rolname FROM pg_roles WHERE rolname LIKE '%migrat%'`)
	if leftovers != "" {
		t.Errorf("the cluster still has %q", leftovers)
	}
}

// createLarge creates a table of several parts. The low fillfactor makes that cheap.
const createLarge = `CREATE TABLE large (id int PRIMARY KEY, body text UNIQUE) WITH (fillfactor = 10);
	INSERT INTO large SELECT n, lpad(n::text, 500, 'x') FROM generate_series(1, 8000) n`

func isMostlyCopied(activity string, done, total pg.Bytes) bool {
	return activity == "copying the rows" && done > total*2/3
}

// rowsWrittenSince returns the number of rows in the cluster's table large that are newer than a transaction ID.
func (f *fixture) rowsWrittenSince(xid string) int {
	rows, err := strconv.Atoi(f.onCluster("SELECT count(*) FROM large WHERE xmin::text::bigint > " + xid))
	f.must(err)
	return rows
}

func testResumedCopy(t *testing.T, f *fixture) {
	f.onOrigin(createItems, createLarge, "CREATE TABLE keyless AS SELECT n / 2 AS n FROM generate_series(1, 20) n",
		"ALTER TABLE keyless REPLICA IDENTITY FULL", "ALTER TABLE items ADD FOREIGN KEY (id) REFERENCES large",
		"CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM keyless")
	f.copyUntil(isMostlyCopied)
	interruption := migrationtest.Exec(t, f.Cluster, "", "SELECT txid_current()")

	f.onOrigin("UPDATE large SET body = repeat('y', 1500) || id WHERE id % 100 = 0", "DELETE FROM large WHERE id % 500 = 301",
		"UPDATE large SET id = -id WHERE id = 205", "DELETE FROM keyless WHERE n = 3", addItem, "DELETE FROM items WHERE id = 101")
	f.Cluster.MustStop(t)
	f.Cluster.MustStart(t)
	f.m.Term++
	// The second interruption leaves the indexes and the foreign key.
	f.copyUntil(isAnalyzing)
	index := "SELECT pg_relation_filenode('public.large_pkey')"
	built := migrationtest.Exec(t, f.Cluster, pg.MigrationPrefix+f.m.ID, index)
	f.onOrigin("UPDATE large SET body = 'first' WHERE id = 1", "DELETE FROM items WHERE id = 2", "DELETE FROM large WHERE id = 2")

	f.start()
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)
	if rows := f.rowsWrittenSince(interruption); rows > 8000/3 || f.onCluster(index) != built {
		t.Errorf("%d rows were copied after the interruption, or the index was built again", rows)
	}
	const definitions = `SELECT indexdef FROM pg_indexes WHERE schemaname = 'public' UNION ALL SELECT count::text FROM counted
		UNION ALL SELECT conname FROM pg_constraint WHERE contype = 'f' ORDER BY 1`
	f.onOrigin("REFRESH MATERIALIZED VIEW counted")
	if want, have := f.onOrigin(definitions), f.onCluster(definitions); have != want {
		t.Errorf("the cluster has\n%s\nwant\n%s", have, want)
	}
}

func testDisturbedCopy(t *testing.T, f *fixture) {
	f.onOrigin(createItems, createLarge, "CREATE TABLE rewritten (id int PRIMARY KEY) WITH (fillfactor = 10)",
		"INSERT INTO rewritten SELECT generate_series(1, 1000)", `CREATE TABLE events (day int PRIMARY KEY) PARTITION BY LIST (day);
		CREATE TABLE day1 PARTITION OF events FOR VALUES IN (1); INSERT INTO events VALUES (1)`)
	app := f.logIn(f.Origin)
	// Each disturbance happens once, when the copy reaches its point.
	disturb := func(sql string) func() {
		return sync.OnceFunc(func() {
			if err := app.PgConn().Exec(t.Context(), sql).Close(); err != nil {
				t.Errorf("%s: %v", sql, err)
			}
		})
	}
	early := disturb("TRUNCATE items; " + addItem + "; DELETE FROM rewritten WHERE id < 500; CLUSTER rewritten USING rewritten_pkey")
	late := disturb("CREATE TABLE day2 PARTITION OF events FOR VALUES IN (2); INSERT INTO events VALUES (2); DROP TABLE day1")
	admin := migrationtest.Connect(t, f.Origin, "")
	var disturbed string
	cluster := migrationtest.Connect(t, f.Cluster, "")
	loseSessions := sync.OnceFunc(func() {
		_, _ = admin.Exec(t.Context(), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE usename = 'migrator' AND backend_type = 'client backend' ORDER BY backend_start DESC LIMIT 1`)
		_ = cluster.QueryRow(t.Context(), "SELECT txid_current()::text").Scan(&disturbed)
	})
	m := f.m
	m.Progress = func(activity string, done, total pg.Bytes) {
		switch {
		case isMostlyCopied(activity, done, total):
			loseSessions()
		case activity == "copying the rows":
			early()
		case activity == "analyzing the tables":
			late()
		}
	}
	f.must(m.Copy(f.context(), f.target(), 1))
	if disturbed == "" {
		t.Fatal("the copy was not disturbed")
	}
	f.follow()
	f.onOrigin("DELETE FROM events")
	f.wantEqual()
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)
	if rows := f.rowsWrittenSince(disturbed); rows > 8000/3 {
		t.Errorf("%d rows were copied after the disturbance", rows)
	}
}

func testResumeAfterSchemaChange(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.copyUntil(isAnalyzing)
	// This changes every row, although it writes none.
	f.onOrigin("ALTER TABLE items DROP amount", "ALTER TABLE items ADD amount int NOT NULL DEFAULT 7")
	f.start()
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)
}

func isAnalyzing(activity string, _, _ pg.Bytes) bool { return activity == "analyzing the tables" }

func testResumeAfterConstraints(t *testing.T, f *fixture) {
	f.onOrigin(createItems, "ALTER TABLE items ADD CONSTRAINT late CHECK (id > 50) NOT VALID",
		"CREATE TABLE events (day int PRIMARY KEY) PARTITION BY LIST (day)")
	f.copyUntil(isAnalyzing)
	f.onOrigin("VACUUM FULL items")
	f.copyUntil(isAnalyzing)
	const check = "SELECT convalidated FROM pg_constraint WHERE conname = 'late'"
	if validated := migrationtest.Exec(t, f.Cluster, pg.MigrationPrefix+f.m.ID, check); validated != "f" {
		t.Errorf("convalidated of the check is %q", validated)
	}
	// In the staging database, the partition inherits a key with another name.
	f.onOrigin("CREATE TABLE day1 (day int CONSTRAINT own PRIMARY KEY)", "ALTER TABLE events ATTACH PARTITION day1 FOR VALUES IN (1)")
	f.start()
	f.wantEqual()
}

func testFailureWithoutProgress(t *testing.T, f *fixture) {
	f.onOrigin(createItems, `CREATE FUNCTION local(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
		AS $$ BEGIN ASSERT current_database() = 'shop', 'elsewhere'; RETURN $1; END $$`, "CREATE INDEX failing ON items (local(id))")
	wantFailure := func(text string) {
		t.Helper()
		err := f.m.Copy(f.context(), f.target(), 1)
		pgtest.WantError(t, err, nil, text)
		if errors.Is(err, logical.ErrInterrupted) {
			t.Errorf("this counts as progress: %v", err)
		}
	}
	wantFailure("elsewhere")
	wantFailure("elsewhere")

	f.onOrigin("DROP INDEX failing")
	// This name is needed only after the record of the progress has been dropped.
	cluster := migrationtest.Connect(t, f.Cluster, "")
	f.m.Progress = func(activity string, done, total pg.Bytes) {
		if isAnalyzing(activity, done, total) {
			_, _ = cluster.Exec(t.Context(), "CREATE ROLE "+f.m.Cluster.Applier) // otherwise the copy succeeds
		}
	}
	wantFailure("already exists")
}

func testOtherEncoding(t *testing.T, f *fixture) {
	migrationtest.Exec(t, f.Origin, "", "DROP DATABASE shop",
		"CREATE DATABASE shop OWNER app TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
	f.onOrigin(`CREATE TABLE "läden" (name text PRIMARY KEY, "größe" text)`, `INSERT INTO "läden" VALUES ('Bäcker', 'groß')`)
	target := f.target()
	target.Create = func(name string, _ logical.Properties) string {
		return "CREATE DATABASE " + name + " OWNER app TEMPLATE template0 ENCODING UTF8 LOCALE 'C'"
	}
	f.must(f.m.Copy(f.context(), target, 1))
	f.follow()
	f.wantEqual()
	f.onCluster(`UPDATE "läden" SET "größe" = 'klein' WHERE name = 'Bäcker'`)
	wantLines(t, f.compare(), []string{"läden", "in column größe"})
}

func testBinaryFormat(t *testing.T, f *fixture) {
	f.onOrigin(`CREATE TABLE plain (id bigint PRIMARY KEY, a bool, b smallint, c real, d float8, e numeric, f numeric(5, -2),
		g text, h char(4), i varchar(9), j bytea, k uuid, l json, m jsonb, n date, o time(2), p timetz, q timestamp,
		r timestamptz(3), s int[], u text[], v bigint GENERATED ALWAYS AS (id + 1) STORED)`,
		`INSERT INTO plain VALUES (-9223372036854775808, true, -32768, '-0', 'NaN', '1.500', 12345, E'\\\\.\n\tü', 'é', '', '\x00ff',
		gen_random_uuid(), '{"a":  1, "a": 2}', '[1e400, "\u00fc"]', '4713-01-01 BC', '24:00', '01:02+15:59', '-infinity',
		'294276-12-31 23:59:59Z', '[-1:0][5:5]={{1},{NULL}}', '{}')`,
		"INSERT INTO plain (id, e, g) VALUES (0, 'Infinity', repeat('long', 100000)), (1, NULL, NULL)")
	f.start()
	f.cutOver(logical.OnCluster)
	f.CheckEqual(t)
}
