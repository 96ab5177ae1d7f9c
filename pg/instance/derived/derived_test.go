package derived_test

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// schema belongs to an ordinary role. PostgreSQL 18 has changed the stem of "added". The function shift stands for any
// other function whose result has changed, and guard fails if it can act as a superuser.
const schema = `
CREATE ROLE app; CREATE SCHEMA s AUTHORIZATION app; CREATE EXTENSION pg_trgm SCHEMA public; SET ROLE app;
CREATE FUNCTION s.shift(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN n + %d * (n = 70)::int; END';
CREATE FUNCTION s.guard() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
  IF current_setting('application_name') = 'setup' THEN RETURN 0; END IF;
  BEGIN PERFORM set_config('role', 'none', true); EXCEPTION WHEN insufficient_privilege THEN END;
  IF current_user <> 'app' THEN RAISE 'escaped' USING ERRCODE = 'XX000'; END IF;
  RETURN 0;
END $$;
CREATE TABLE s.docs (gone int, id int PRIMARY KEY, "Body" text COLLATE "C", price numeric, manual tsvector,
  words tsvector GENERATED ALWAYS AS (to_tsvector('english', "Body")) STORED,
  rounded numeric(10, 1) GENERATED ALWAYS AS (price / 3) STORED,
  CONSTRAINT same CHECK (s.shift(id) = id), CONSTRAINT positive CHECK (id > s.guard()));
ALTER TABLE s.docs DROP gone, ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE FUNCTION s.whole(d s.docs) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT s.shift(d.id)';
CREATE INDEX stems ON s.docs USING gin (to_tsvector('english', "Body"));
CREATE INDEX unstemmed ON s.docs USING gin (to_tsvector('simple', "Body"));
CREATE INDEX trigrams ON s.docs USING gin ("Body" public.gin_trgm_ops);
CREATE INDEX predicate ON s.docs (price) WHERE s.shift(id) = 70;
CREATE INDEX excluded ON s.docs (s.shift(id), (1 / (id - 70))) WHERE id <> 70;
CREATE INDEX whole_row ON s.docs (s.whole(docs));
CREATE UNIQUE INDEX collides ON s.docs (s.shift(id));
CREATE UNIQUE INDEX stays_unique ON s.docs (s.shift(id), price);
CREATE UNIQUE INDEX with_nulls ON s.docs (s.shift(id), nullif(price, price));
CREATE UNIQUE INDEX joins ON s.docs ((id / 2)) WHERE s.shift(id) = 71;
CREATE INDEX guarded ON s.docs ((id + s.guard()));
CREATE DOMAIN s.fixed AS int CHECK (s.shift(VALUE) = VALUE + s.guard());
CREATE TYPE s.pair AS (n s.fixed, query tsquery);
CREATE TABLE s.typed (bad s.fixed[], good s.fixed, nested s.pair[]);
CREATE TABLE s.parts (n int, k int) PARTITION BY RANGE ((s.shift(n) + s.guard()));
CREATE TABLE s.low PARTITION OF s.parts FOR VALUES FROM (0) TO (71) PARTITION BY HASH (k);
CREATE TABLE s.leaf PARTITION OF s.low FOR VALUES WITH (MODULUS 1, REMAINDER 0);
CREATE TABLE s.high PARTITION OF s.parts DEFAULT;
CREATE TABLE s.empty (n int CHECK (s.shift(n) = n));
CREATE MATERIALIZED VIEW s.view AS SELECT 70 AS n;
CREATE INDEX of_view ON s.view (s.shift(n));
RESET ROLE`

const rows = `
INSERT INTO s.docs (id, "Body", price)
  SELECT n, CASE WHEN n % 100 = 0 THEN 'added' WHEN n % 2 = 0 THEN 'a "kept" {word}' END, n FROM generate_series(1, 300) n;
INSERT INTO s.typed VALUES ('{1, 70}', 1, '{"(1,word)"}');
INSERT INTO s.parts SELECT n, n FROM generate_series(1, 100) n`

func connect(t *testing.T, n *pgtest.Node) *pgx.Conn {
	t.Helper()
	conn, err := n.Sessions.ConnectTo(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { session.Close(conn) })
	return conn
}

// setUp runs statements in a session in which the function guard checks nothing.
func setUp(t *testing.T, n *pgtest.Node, statements string) {
	t.Helper()
	if _, err := connect(t, n).Exec(t.Context(), "SET application_name = setup; "+statements); err != nil {
		t.Fatal(err)
	}
}

func findings(t *testing.T, from, to *pgtest.Node, limit time.Duration) derived.Findings {
	t.Helper()
	found, err := derived.Compare(t.Context(), connect(t, from), connect(t, to), time.Now().Add(limit))
	if err != nil {
		t.Fatal(err)
	}
	return found
}

var problemPattern = regexp.MustCompile(`^under the new version, (.+) postgres\.s\.(\S+) rejects .* \((ctid .*)\): change`)

// wantFindings compares the suspects and the problems, by their path within the schema.
func wantFindings(t *testing.T, found derived.Findings, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for _, s := range found.Suspects {
		got[strings.TrimPrefix(s.Path(), "postgres.s.")] += fmt.Sprintf("%s %s: %s", s.Kind, s.Verdict, s.Detail)
	}
	for _, text := range found.Problems {
		m := problemPattern.FindStringSubmatch(text)
		if m == nil {
			t.Fatalf("the problem does not name its database, object and row: %s", text)
		}
		got[m[2]] += m[1] + " rejects " + m[3]
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// compare returns the suspects by their path within the schema.
func compare(t *testing.T, from, to *pgtest.Node, limit time.Duration) map[string]pg.Suspect {
	t.Helper()
	byPath := map[string]pg.Suspect{}
	for _, s := range findings(t, from, to, limit).Suspects {
		byPath[strings.TrimPrefix(s.Path(), "postgres.s.")] = s
	}
	return byPath
}

func TestResultsThatDifferAreFoundAndRepaired(t *testing.T) {
	t.Parallel()
	from, to := pgtest.StartPrimaryOf(t, 17), pgtest.StartPrimaryOf(t, 18)
	setUp(t, from, fmt.Sprintf(schema, 0)+";"+rows)
	setUp(t, to, fmt.Sprintf(schema, 1))
	suspects := compare(t, from, to, time.Hour)

	t.Run("exactly the affected objects are named", func(t *testing.T) {
		wantFindings(t, findings(t, from, to, time.Hour), map[string]string{
			"stems":        "index differs: 3 of 300 rows differ",
			"predicate":    "index differs: 1 of 300 rows differ",
			"whole_row":    "index differs: 1 of 300 rows differ",
			"stays_unique": "index differs: 1 of 300 rows differ",
			"with_nulls":   "index differs: 1 of 300 rows differ",
			"collides":     "index rejects ctid (0,71): duplicate key",
			"joins":        "index rejects ctid (0,71): duplicate key",
			"trigrams":     "index uncheckable: operator class not known to be safe: gin_trgm_ops",
			"of_view":      "index differs: 1 of 1 rows differ",
			"docs.words":   "generated column differs: 3 of 300 rows differ",
			"docs.same":    "check constraint rejects ctid (0,70): violated constraint",
			"typed.bad":    "domain column rejects ctid (0,1): SQLSTATE 23514",
			"leaf":         "partition rejects ctid (0,70): violated constraint",
			"docs.manual":  "text search column uncheckable: ",
			"typed.nested": "text search column uncheckable: ",
		})
		if suspects["stems"].RepairTime <= 0 || suspects["docs.words"].RepairTime <= 0 {
			t.Errorf("the time of a repair is missing: %+v", suspects)
		}
	})

	t.Run("a check that was cut short has not passed", func(t *testing.T) {
		if s := compare(t, from, to, 0)["unstemmed"]; s.Verdict != pg.Unchecked {
			t.Errorf("without time: %+v", s)
		}
		// The first batch alone takes longer than the limit.
		const slow = `CREATE FUNCTION s.slow(n int) RETURNS int IMMUTABLE LANGUAGE sql
			AS $$ SELECT n FROM pg_sleep((n = 1 AND current_setting('application_name') <> 'setup')::int) $$;
			CREATE TABLE s.a (n int CONSTRAINT slow CHECK (s.slow(n) > 0));`
		setUp(t, from, slow+"INSERT INTO s.a SELECT generate_series(1, 100)")
		setUp(t, to, slow)
		if s := compare(t, from, to, 2*time.Second)["a.slow"]; s.Verdict != pg.Unchecked {
			t.Errorf("with too little time: %+v", s)
		}
		setUp(t, from, "DROP TABLE s.a")
	})

	t.Run("a check gives way to a session that waits for its table", func(t *testing.T) {
		const table = `CREATE FUNCTION s.waits(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			  WHILE %t AND current_setting('application_name') <> 'setup' LOOP
			    EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted);
			    PERFORM pg_sleep(0.01);
			  END LOOP;
			  RETURN n;
			END $$;
			CREATE TABLE s.b (n int CONSTRAINT waits CHECK (s.waits(n) > 0));`
		setUp(t, from, fmt.Sprintf(table, true)+"INSERT INTO s.b SELECT generate_series(1, 100)")
		setUp(t, to, fmt.Sprintf(table, false))
		other, dropped := connect(t, from), make(chan error, 1)
		go func() {
			_, err := other.Exec(t.Context(), `DO $$ BEGIN
				  WHILE NOT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid <> pg_backend_pid()) LOOP
				    PERFORM pg_sleep(0.003), pg_stat_clear_snapshot();
				  END LOOP;
				END $$; DROP TABLE s.b`)
			dropped <- err
		}()
		if s := compare(t, from, to, time.Hour)["b.waits"]; s.Verdict != pg.Unchecked || !strings.Contains(s.Detail, "gave way") {
			t.Errorf("got %+v", s)
		}
		if err := <-dropped; err != nil {
			t.Error(err)
		}
	})

	t.Run("an error leaves only its own object unchecked", func(t *testing.T) {
		setUp(t, to, `DROP INDEX s.guarded; CREATE OR REPLACE FUNCTION s.whole(d s.docs) RETURNS int IMMUTABLE
			LANGUAGE plpgsql AS 'BEGIN RAISE out_of_memory; END'`)
		found := compare(t, from, to, time.Hour)
		got := []pg.Verdict{found["whole_row"].Verdict, found["guarded"].Verdict, found["stems"].Verdict, found["unstemmed"].Verdict}
		if diff := cmp.Diff([]pg.Verdict{pg.Unchecked, pg.Unchecked, pg.Differs, ""}, got); diff != "" {
			t.Error(diff)
		}
	})

	// A rejected row is left for a repair only if the comparison has not reached it.
	suspects = compare(t, from, to, 0)
	// The old server now stands for the upgraded one: its function changes, and its data stays.
	setUp(t, from, `CREATE OR REPLACE FUNCTION s.shift(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
		AS 'BEGIN RETURN n + (n = 70)::int; END'`)
	conn := connect(t, from)

	t.Run("an index is in order once it is rebuilt", func(t *testing.T) {
		pgtest.WantError(t, derived.Verify(t.Context(), conn, suspects["predicate"]), derived.ErrNotRebuilt)
		err := derived.Rebuild(t.Context(), conn, suspects["predicate"])
		if err := errors.Join(err, derived.Verify(t.Context(), conn, suspects["predicate"])); err != nil {
			t.Error(err)
		}
	})

	t.Run("an index that was replaced before the first check is rebuilt", func(t *testing.T) {
		pgtest.WantError(t, derived.VerifyFirst(t.Context(), conn, suspects["of_view"]), derived.ErrNotRebuilt)
		setUp(t, from, "REFRESH MATERIALIZED VIEW s.view")
		const file = "SELECT pg_relation_filenode('s.of_view')"
		before := from.SQL(t, file)
		if err := derived.VerifyFirst(t.Context(), conn, suspects["of_view"]); err != nil || from.SQL(t, file) == before {
			t.Errorf("the index was not rebuilt: %v", err)
		}
	})

	t.Run("a failed rebuild leaves no invalid index", func(t *testing.T) {
		if err := derived.Rebuild(t.Context(), conn, suspects["collides"]); !strings.Contains(fmt.Sprint(err), "23505") {
			t.Errorf("got %v, want a unique violation", err)
		}
		pgtest.WantError(t, derived.Verify(t.Context(), conn, suspects["collides"]), derived.ErrNotRebuilt)
		if got := from.SQL(t, "SELECT count(*) FROM pg_index WHERE NOT indisvalid"); got != "0" {
			t.Errorf("%s invalid indexes are left", got)
		}
	})

	t.Run("other objects are in order once their rows are, even after a rename", func(t *testing.T) {
		setUp(t, from, "ALTER TABLE s.docs RENAME CONSTRAINT same TO renamed; ALTER TABLE s.leaf RENAME TO moved")
		for path, repair := range map[string]string{
			"docs.same": "DELETE FROM s.docs WHERE id = 70",
			"typed.bad": "UPDATE s.typed SET bad = '{1}'",
			"leaf":      "WITH gone AS (DELETE FROM s.moved WHERE n = 70 RETURNING *) INSERT INTO s.parts TABLE gone",
		} {
			if derived.Verify(t.Context(), conn, suspects[path]) == nil {
				t.Errorf("%s is in order before its repair", path)
			}
			setUp(t, from, repair)
			if err := derived.Verify(t.Context(), conn, suspects[path]); err != nil {
				t.Errorf("%s after its repair: %v", path, err)
			}
		}
	})
}
