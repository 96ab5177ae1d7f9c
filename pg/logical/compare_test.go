package logical_test

import (
	"testing"

	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

var compareCases = []testCase{
	{"the comparison names each table that differs", testDifferences},
	{"a changed schema must be accepted", testChangedSchema},
	{"busy tables are compared without a lock", testBusyTables},
	{"a table that was created on both sides is accepted", testNewTable},
	{"the copy of a new table gives way, and is repeated", testNewTableGivesWay},
	{"later insertions do not hide the lack of an identical row", testIdenticalRows},
	{"neither casts nor event triggers of users run", testUsersCode},
}

func testDifferences(t *testing.T, f *fixture) {
	f.onOrigin(createItems, "CREATE TABLE fewer (LIKE items INCLUDING ALL)", "INSERT INTO fewer TABLE items",
		"CREATE TABLE keyless AS SELECT 1.0 AS price, 'a' AS name", "ALTER TABLE keyless REPLICA IDENTITY FULL",
		"CREATE TABLE same (id int PRIMARY KEY)")
	f.start()
	result, err := f.m.Compare(f.context(), false)
	if err != nil || result.Tables != 4 || result.Rows != 201 || len(result.Differences) > 0 {
		t.Fatalf("the comparison returns %+v, %v", result, err)
	}
	f.onCluster("UPDATE items SET amount = 1 WHERE id = 7", "DELETE FROM fewer WHERE id = 7", "UPDATE keyless SET price = 1.00")
	differences := f.compare()
	wantLines(t, differences,
		[]string{"table public.items has other values on the cluster"},
		[]string{"table public.keyless has other values on the cluster"},
		[]string{"table public.fewer has 100 rows on the origin, and 99 on the cluster"})
	if len(differences) != 3 {
		t.Errorf("the differences are %q", differences)
	}
}

func testChangedSchema(t *testing.T, f *fixture) {
	f.onOrigin(createItems)
	f.start()
	f.onOrigin("REINDEX TABLE CONCURRENTLY items", "VACUUM FULL items", "CREATE TEMP TABLE t (n int)")
	f.wantEqual()

	const change = "ALTER TABLE items ADD note text"
	f.onCluster(change)
	f.onOrigin(change)
	_, err := f.m.Compare(f.context(), false)
	pgtest.WantError(t, err, nil, "the schema has changed on the origin: table public.items")
	pgtest.WantError(t, f.drain(), nil, "the schema has changed on the origin")
	f.CheckOpen(t, f.Origin)

	f.acceptSchema()
	f.cutOver(logical.OnCluster)
}

func (f *fixture) acceptSchema() {
	f.t.Helper()
	result, err := f.m.Compare(f.context(), true)
	if err != nil || len(result.Differences) > 0 {
		f.t.Fatalf("the comparison returns %q, %v", result.Differences, err)
	}
}

func testBusyTables(t *testing.T, f *fixture) {
	// The low fillfactor makes the table large. The key's type has its operators outside pg_catalog.
	f.onOrigin(`CREATE EXTENSION ltree;
		CREATE TABLE accounts (id int, path ltree DEFAULT 'a.b', owner text, balance int DEFAULT 0, PRIMARY KEY (id, path))
			WITH (fillfactor = 10);
		INSERT INTO accounts (id) SELECT generate_series(1, 25000);
		CREATE TABLE queue (id serial PRIMARY KEY);
		CREATE TABLE keyless AS SELECT 0 AS counter, n FROM generate_series(1, 20) n;
		ALTER TABLE keyless REPLICA IDENTITY FULL;
		CREATE TABLE renumbered AS SELECT generate_series(1, 20) AS id;
		ALTER TABLE renumbered ADD PRIMARY KEY (id)`)
	f.start()
	// An open transaction and a vacuum deny any lock that would keep writers out.
	f.logIn(f.Origin, "BEGIN", "UPDATE accounts SET balance = 1 WHERE id = 2",
		"LOCK accounts, queue, keyless, renumbered IN SHARE UPDATE EXCLUSIVE MODE")
	stop := f.keepWriting(`UPDATE accounts SET balance = balance + 1 WHERE id = 1 OR id = (SELECT 3 + (random() * 20000)::int);
		DELETE FROM queue; INSERT INTO queue DEFAULT VALUES;
		UPDATE keyless SET counter = counter + 1 WHERE n = 1;
		UPDATE renumbered SET id = id + 1 WHERE id >= 20`)
	f.wantEqual()

	// The subscriber skips the updates of a missing row. Those that change its key must not hide it.
	pgtest.WaitFor(t, "the rows to be deleted", func() bool {
		f.onCluster("DELETE FROM accounts WHERE id = 1", "DELETE FROM keyless WHERE n = 1", "DELETE FROM renumbered WHERE id >= 20")
		return f.onCluster("SELECT count(*) FROM (SELECT FROM keyless UNION ALL SELECT FROM renumbered) r") == "38"
	})
	differences := f.compare()
	wantLines(t, differences, []string{"public.accounts"}, []string{"public.keyless"}, []string{"public.renumbered"})
	if _, failures := stop(); len(failures) > 0 || len(differences) != 3 {
		t.Errorf("the writer has failed with %v, or there are other differences: %q", failures, differences)
	}
}

func testIdenticalRows(t *testing.T, f *fixture) {
	f.onOrigin("CREATE TABLE hits AS SELECT 1 AS page", "ALTER TABLE hits REPLICA IDENTITY FULL")
	f.start()
	f.onCluster("DELETE FROM hits")
	f.keepWriting("INSERT INTO hits VALUES (1)")
	wantLines(t, f.compare(), []string{"public.hits"})
}

func testUsersCode(t *testing.T, f *fixture) {
	f.onOrigin(`CREATE TYPE mood AS ENUM ('calm', 'glad');
		CREATE TYPE pair AS (a int, b text);
		CREATE TABLE moods (mood mood, list mood[] DEFAULT '{calm}', doc jsonb DEFAULT '{"a": 1}', pair pair DEFAULT '(1,"a b")',
			code char(3) DEFAULT 'a', n int, PRIMARY KEY (mood, list, doc, pair, code));
		INSERT INTO moods (mood) VALUES ('calm'), ('glad');
		CREATE FUNCTION printed(mood) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'the cast has run'; END $$;
		CREATE FUNCTION parsed(text) RETURNS mood LANGUAGE plpgsql AS $$ BEGIN RAISE 'the cast has run'; END $$;
		CREATE CAST (mood AS text) WITH FUNCTION printed;
		CREATE CAST (text AS mood) WITH FUNCTION parsed`)
	f.start()
	f.onCluster("UPDATE moods SET n = 1 WHERE mood = 'glad'")
	wantLines(t, f.compare(), []string{"table public.moods has other values", "column n"})

	f.asAdmin(f.Cluster, `CREATE FUNCTION public.fired() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'fired'; END $$;
		CREATE EVENT TRIGGER comments ON ddl_command_start WHEN TAG IN ('COMMENT') EXECUTE FUNCTION public.fired()`)
	f.follow()
}

func testNewTableGivesWay(t *testing.T, f *fixture) {
	f.start()
	// On the cluster, the check waits for the test's lock.
	const create = `CREATE FUNCTION admitted() RETURNS bool LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(1); SELECT true';
		CREATE TABLE notes (id int PRIMARY KEY CHECK (admitted()))`
	f.onCluster(create)
	f.onOrigin(create, "INSERT INTO notes SELECT generate_series(1, 5)")
	holder := migrationtest.Connect(t, f.Cluster, migrationtest.Database)
	migrationtest.Run(t, holder, "SELECT pg_advisory_lock(1)")
	var result logical.Comparison
	ctx := f.context()
	compared := make(chan error, 1)
	go func() {
		var err error
		result, err = f.m.Compare(ctx, true)
		compared <- err
	}()
	pgtest.WaitFor(t, "the copy to wait", func() bool {
		return f.asAdmin(f.Cluster, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted") == "1"
	})
	f.onOrigin("INSERT INTO notes VALUES (6)", "SET lock_timeout = '1min'", "BEGIN; LOCK notes; COMMIT")
	migrationtest.Run(t, holder, "SELECT pg_advisory_unlock(1)")
	if err := <-compared; err != nil || len(result.Differences) > 0 || result.Rows != 6 {
		t.Errorf("the comparison returns %+v, %v", result, err)
	}
}

func testNewTable(t *testing.T, f *fixture) {
	f.start()
	f.cutOver(logical.OnCluster)
	const create = `CREATE TABLE notes (id serial PRIMARY KEY);
		CREATE TABLE seeded AS SELECT 1 AS id; ALTER TABLE seeded ADD PRIMARY KEY (id)`
	f.onOrigin(create)
	f.onCluster(create, "INSERT INTO notes SELECT FROM generate_series(1, 5)")
	f.acceptSchema()
	f.onCluster("INSERT INTO notes DEFAULT VALUES", "INSERT INTO seeded VALUES (2)")
	f.cutOver(logical.OnOrigin)
	f.CheckEqual(t)

	f.onOrigin("INSERT INTO notes DEFAULT VALUES")
	f.wantEqual()
}
