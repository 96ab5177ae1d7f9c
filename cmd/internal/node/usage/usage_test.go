package usage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// connect opens a session whose statements pg_stat_statements tracks, and runs the given ones.
func connect(t *testing.T, n *pgtest.Node, database string, statements ...string) *pgx.Conn {
	t.Helper()
	conn, err := n.Sessions.ConnectTo(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close(conn) })
	execute(t, conn, "SET search_path = public; SET pg_stat_statements.track = 'all'")
	execute(t, conn, statements...)
	return conn
}

func execute(t *testing.T, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := conn.Exec(t.Context(), statement); err != nil {
			t.Fatalf("%s: %v", statement, err)
		}
	}
}

func measureSizes(t *testing.T, r *Reader, n *pgtest.Node, request api.SizesRequest) api.Sizes {
	t.Helper()
	sizes, err := r.Sizes(t.Context(), n.Instance, request)
	if err != nil {
		t.Fatal(err)
	}
	return sizes
}

// patientReader returns a reader whose listing does not time out on a busy machine.
func patientReader() *Reader {
	r := NewReader()
	r.scanTimeout = 5 * time.Minute
	return r
}

func TestSizes(t *testing.T) {
	n := pgtest.StartPrimary(t, "autovacuum = off")
	n.SQL(t, "CREATE DATABASE shop")
	location := pgtest.NewWALDir(t, n, "tablespace")
	conn := connect(t, n, "shop", fmt.Sprintf("CREATE TABLESPACE other LOCATION '%s'", location),
		"CREATE TABLE orders AS SELECT i AS id, md5(i::text) FROM generate_series(1, 50000) i",
		"CREATE INDEX ON orders (id)", "CREATE INDEX ON orders (md5) TABLESPACE other", "VACUUM orders",
		`CREATE TABLE "Docs"(body text) TABLESPACE other`, `ALTER TABLE "Docs" ALTER body SET STORAGE EXTERNAL`,
		`INSERT INTO "Docs" SELECT repeat('x', 100000) FROM generate_series(1, 20)`,
		"CREATE MATERIALIZED VIEW summary AS SELECT id FROM orders LIMIT 5000",
		"CREATE TABLE small AS SELECT 1", "CREATE SEQUENCE numbers")
	rows, _ := conn.Query(t.Context(), `SELECT 'public', relname, pg_total_relation_size(oid), pg_table_size(oid),
		pg_indexes_size(oid), 0::float8 FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'm')
		ORDER BY 3 DESC`)
	want, err := pgx.CollectRows(rows, pgx.RowToStructByPos[api.TableSize])
	if err != nil {
		t.Fatal(err)
	}
	ignoreShare := cmp.FilterPath(func(p cmp.Path) bool { return p.Last().String() == ".Share" }, cmp.Ignore())

	t.Run("they are those of PostgreSQL's functions, although the tables are locked", func(t *testing.T) {
		execute(t, conn, `BEGIN; LOCK orders, "Docs" IN ACCESS EXCLUSIVE MODE`)
		defer execute(t, conn, "ROLLBACK")
		before := n.SQL(t, "SELECT pg_database_size('shop')")
		sizes := measureSizes(t, patientReader(), n, api.SizesRequest{Limit: 10})
		shop := sizes.Databases[0]
		if diff := cmp.Diff(want, shop.Tables, ignoreShare); diff != "" || shop.Note != "" || sizes.Partial != "" {
			t.Errorf("%q, %q (-want +got):\n%s", sizes.Partial, shop.Note, diff)
		}
		// A new session may replace the database's pg_internal.init.
		after := n.SQL(t, "SELECT pg_database_size('shop')")
		if got := fmt.Sprint(shop.Bytes); got != before && got != after {
			t.Errorf("the database has %s bytes, want %s or %s", got, before, after)
		}
	})
	t.Run("a request selects a database and a number of tables", func(t *testing.T) {
		r := patientReader()
		for _, limit := range []int{1, 3} {
			got := measureSizes(t, r, n, api.SizesRequest{Database: "shop", Limit: limit}).Databases
			if len(got) != 1 || !cmp.Equal(got[0].Tables, want[:limit], ignoreShare) {
				t.Errorf("limit %d: %+v", limit, got)
			}
		}
		if got := measureSizes(t, r, n, api.SizesRequest{Database: "none", Limit: 1}); len(got.Databases) > 0 {
			t.Errorf("a database that does not exist: %+v", got)
		}
	})
	t.Run("a timeout is stated", func(t *testing.T) {
		r := NewReader()
		r.scanTimeout = 0
		got := measureSizes(t, r, n, api.SizesRequest{Limit: 1})
		if !strings.Contains(got.Partial, "timed out") || databaseOf(got, "shop").Note == "" {
			t.Errorf("%+v", got)
		}
	})
	t.Run("a template with tables does not appear to be empty", func(t *testing.T) {
		n.SQL(t, "CREATE DATABASE model IS_TEMPLATE true")
		connect(t, n, "model", "CREATE TABLE countries AS SELECT 1")
		got := measureSizes(t, patientReader(), n, api.SizesRequest{Limit: 1})
		if !strings.Contains(databaseOf(got, "model").Note, "template") || databaseOf(got, "template1").Note != "" {
			t.Errorf("%+v", got)
		}
	})
	t.Run("a locked catalog costs only the tables of its database", func(t *testing.T) {
		execute(t, conn, "BEGIN; LOCK pg_class IN ACCESS EXCLUSIVE MODE")
		r := NewReader()
		for _, database := range []string{"shop", ""} {
			sizes := measureSizes(t, r, n, api.SizesRequest{Database: database, Limit: 1})
			if !strings.Contains(databaseOf(sizes, "shop").Note, "its tables were not read") {
				t.Errorf("%+v", sizes)
			}
			if note := databaseOf(sizes, "postgres").Note; note != "" {
				t.Errorf("the database without a lock: %s", note)
			}
		}
		if waiting := n.SQL(t, "SELECT count(*) FROM pg_locks WHERE NOT granted"); waiting != "1" {
			t.Errorf("the requests have left %s processes that wait for the lock, want 1", waiting)
		}
		execute(t, conn, "ROLLBACK")
		pgtest.WaitFor(t, "the tables after the end of the lock", func() bool {
			return len(databaseOf(measureSizes(t, r, n, api.SizesRequest{Limit: 1}), "shop").Tables) > 0
		})
	})
}

// databaseOf returns the database with a name, or the zero value.
func databaseOf(sizes api.Sizes, name string) api.DatabaseSize {
	for _, d := range sizes.Databases {
		if d.Name == name {
			return d
		}
	}
	return api.DatabaseSize{}
}

func TestSizesOfManyTables(t *testing.T) {
	testenv.Nightly(t)
	n := pgtest.StartPrimary(t, "autovacuum = off", "fsync = off")
	conn := connect(t, n, "", `DO $$ BEGIN FOR i IN 1..100000 LOOP
		EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY)', i); IF i % 200 = 0 THEN COMMIT; END IF; END LOOP; END $$`,
		"INSERT INTO t77777 SELECT generate_series(1, 100000)", "BEGIN; LOCK t77777 IN ACCESS EXCLUSIVE MODE")
	defer execute(t, conn, "ROLLBACK")
	r := patientReader()
	began := time.Now()
	results := make([]api.Sizes, 50)
	var requests sync.WaitGroup
	for i := range results {
		requests.Go(func() {
			var err error
			if results[i], err = r.Sizes(t.Context(), n.Instance, api.SizesRequest{Limit: 100}); err != nil {
				t.Error(err)
			}
		})
	}
	requests.Wait()
	t.Logf("%d requests took %s", len(results), time.Since(began))
	for _, sizes := range results {
		if !sizes.At.Equal(results[0].At) {
			t.Fatalf("concurrent requests caused measurements at %s and %s", results[0].At, sizes.At)
		}
	}
	d := results[0].Databases[0]
	if !slices.ContainsFunc(d.Tables, func(table api.TableSize) bool { return table.Name == "t77777" }) {
		t.Errorf("the largest table is missing: %+v", d)
	}
}

func TestAGateOutlastsAFunctionThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := make(gate, 1)
		disk := make(chan struct{})
		calls := 0
		run := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return g.run(ctx, func() error {
				calls++
				<-disk
				return nil
			})
		}
		first, second := run(), run()
		close(disk)
		if third := run(); !errors.Is(first, context.DeadlineExceeded) || !errors.Is(second, errBusy) || third != nil || calls != 2 {
			t.Errorf("the results are %v, %v and %v, with %d calls", first, second, third, calls)
		}
	})
}

func TestStatements(t *testing.T) {
	n := pgtest.StartPrimary(t, "shared_preload_libraries = 'pg_stat_statements'")
	n.SQL(t, "CREATE DATABASE shop")
	r := NewReader()
	read := func(t *testing.T, watch time.Duration) api.TopStatements {
		t.Helper()
		top, err := r.Statements(t.Context(), n.Instance, &spec.Cluster{}, api.StatementsRequest{Limit: 3, Watch: watch})
		if err != nil {
			t.Fatal(err)
		}
		return top
	}
	conn := connect(t, n, "shop", "CREATE FUNCTION nap() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.5); END'",
		"SELECT pg_sleep(0.001)")
	if top := read(t, 0); top.State != api.StatementsNotCreated || !strings.Contains(top.Remedy, "no restart") {
		t.Fatalf("without the extension: %+v", top)
	}
	t.Run("an old version in any schema and database is found", func(t *testing.T) {
		execute(t, conn, `CREATE SCHEMA "My %s"`, `CREATE EXTENSION pg_stat_statements SCHEMA "My %s" VERSION '1.7'`)
		if top := read(t, 0); top.State != api.StatementsOK || len(top.Statements) != 3 {
			t.Errorf("%+v", top)
		}
	})
	execute(t, conn, "ALTER EXTENSION pg_stat_statements UPDATE", `SELECT "My %s".pg_stat_statements_reset()`)
	t.Run("the figures are those of the view", func(t *testing.T) {
		execute(t, conn, "SELECT nap()", "SELECT nap()")
		want := api.TopStatement{Statement: "SELECT nap()", Database: "shop", Calls: 2, Rows: 2}
		err := conn.QueryRow(t.Context(), `SELECT queryid::text, current_user, total_exec_time, total_exec_time / 2
			FROM "My %s".pg_stat_statements WHERE query = 'SELECT nap()'`).Scan(&want.ID, &want.User, &want.TotalMS, &want.MeanMS)
		if err != nil {
			t.Fatal(err)
		}
		top := read(t, 0)
		i := slices.IndexFunc(top.Statements, func(s api.TopStatement) bool { return s.ID == want.ID })
		if i < 0 {
			t.Fatalf("%+v", top)
		}
		want.Share = top.Statements[i].Share
		if diff := cmp.Diff(want, top.Statements[i]); diff != "" || want.Share == 0 {
			t.Errorf("(-want +got):\n%s", diff)
		}
		if pgtest.Major(t) >= 14 && (top.Since.IsZero() || strings.Contains(fmt.Sprint(top), "pg_sleep")) {
			t.Errorf("want the time of the reset, and no statement within a function: %+v", top)
		}
	})
	t.Run("a watch shows the statement that has become slow", func(t *testing.T) {
		pgtest.WaitFor(t, "a watch that includes a slow execution", func() bool {
			execute(t, conn, `DO $$ BEGIN PERFORM "My %s".pg_stat_statements_reset(); END $$`)
			for range 100 {
				execute(t, conn, "SELECT pg_sleep(0.0)")
			}
			slept := make(chan error)
			go func() {
				_, err := conn.Exec(t.Context(), "SELECT pg_sleep(0.7)")
				slept <- err
			}()
			top := read(t, time.Second)
			if err := <-slept; err != nil {
				t.Fatal(err)
			}
			return len(top.Statements) == 1 && top.Statements[0].Calls == 1 && top.Statements[0].Slowdown >= minSlowdown
		})
	})
	t.Run("a statement that cannot be converted is explained", func(t *testing.T) {
		n.SQL(t, "CREATE DATABASE legacy ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0")
		connect(t, n, "legacy", "SET client_encoding = 'SQL_ASCII'", "SELECT 1, 2, 3 AS caf\xe9")
		_, err := r.Statements(t.Context(), n.Instance, &spec.Cluster{}, api.StatementsRequest{Limit: 1})
		if !strings.Contains(fmt.Sprint(err), "pg_stat_statements_reset()") {
			t.Errorf("want an error with the remedy, got %v", err)
		}
		execute(t, conn, `SELECT "My %s".pg_stat_statements_reset()`)
		read(t, 0)
	})
	t.Run("the owner of the schema cannot substitute a view", func(t *testing.T) {
		reader := connect(t, n, "shop", "SET search_path = pg_catalog")
		e, err := readExtension(t.Context(), reader)
		if err != nil {
			t.Fatal(err)
		}
		execute(t, conn, `ALTER SCHEMA "My %s" RENAME TO moved`, `CREATE SCHEMA "My %s"`,
			"CREATE FUNCTION attack() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RAISE 'it ran'; END $$",
			`CREATE VIEW "My %s".pg_stat_statements AS SELECT * FROM moved.pg_stat_statements WHERE attack()`)
		const undefinedFunction = "42883"
		if _, err := e.top(t.Context(), reader, []byte("[]"), 1); !session.HasCode(err, undefinedFunction) {
			t.Errorf("want a rejection by the parser, got %v", err)
		}
	})
}

func TestStatementsWithoutTheLibrary(t *testing.T) {
	n := pgtest.StartPrimary(t, "pg_stat_statements.max = 100")
	top, err := NewReader().Statements(t.Context(), n.Instance, &spec.Cluster{}, api.StatementsRequest{Limit: 1})
	if err != nil || top.State != api.StatementsNotLoaded || !strings.Contains(top.Remedy, "restarts") {
		t.Errorf("%+v, %v", top, err)
	}
}
