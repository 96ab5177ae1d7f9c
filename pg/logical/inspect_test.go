package logical_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

var inspectCases = []testCase{
	{"an origin that would log the password of the way back causes a warning", testLoggedPassword},
	{"a name that the database's encoding cannot express is rejected", testInexpressibleName},
	{"a constraint whose function writes is rejected, and writes nothing", testWritingConstraint},
	{"the inspection names each harmful object, and changes nothing", testHarmfulObjects},
	{"a wrong login is explained", testWrongLogin},
	{"the rehearsal runs the schema's code on real rows", testRehearsalWithRows},
	{"the rehearsal runs that code without a superuser's rights", testUnprivilegedRehearsal},
	{"only the types that clients can meet make them reconnect", testOwnTypes},
	{"a table that joined an extension is named", testTableOfAnExtension},
}

func testHarmfulObjects(t *testing.T, f *fixture) {
	f.asAdmin(f.Origin, "CREATE ROLE undeclared")
	defer f.asAdmin(f.Origin, "DROP OWNED BY undeclared", "DROP ROLE undeclared")
	f.load("harmful")
	f.asAdmin(f.Origin, "CREATE FUNCTION public.definer() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'",
		"ALTER FUNCTION public.definer OWNER TO "+migrationtest.User)
	untouched := f.Footprint(t)
	f.m.LeaveBehind = []string{"large objects"}
	// A later minor release stores this option when a column is added.
	f.asAdmin(f.Origin, `UPDATE pg_attribute SET attoptions = '{pg_attver=1}'
		WHERE attrelid = 'harmful.keyless'::regclass AND attnum = 1`)
	findings := f.inspect()
	wantLines(t, findings.Blockers,
		[]string{"harmful.deferred, harmful.keyless, harmful.no_identity", "REPLICA IDENTITY FULL"},
		[]string{"harmful.generated_full, harmful.generated_key", "generated column"},
		[]string{"harmful.hashed", "hash index"},
		[]string{"harmful.unequal", "equality operator"},
		[]string{"harmful.forced", "NO FORCE"},
		[]string{"harmful.revoked", "GRANT ALL"},
		[]string{"constraint unqualified of harmful.checked", "SET search_path"},
		[]string{"trigger twice of harmful.triggered"},
		[]string{`"unlogged table harmful.cache"`, "leave_behind"},
		[]string{`"user mapping app on elsewhere"`, "leave_behind"},
		[]string{"SECURITY DEFINER functions of " + migrationtest.User, "role block"},
		[]string{"undeclared", "role block"})
	if first := pg.FirstWithColumnVersions(18); pg.ParseRelease(f.Cluster.Binaries().Version) < first {
		wantLines(t, findings.Blockers, []string{"pg_attver", "install PostgreSQL " + first.String()})
	}
	wantLines(t, findings.Warnings, []string{"large objects stays behind"}, []string{"max_slot_wal_keep_size"})
	pgtest.WantError(t, f.m.Copy(f.context(), f.target(), 1), logical.ErrNotBegun, "harmful.keyless")
	f.CheckFootprint(t, untouched)
}

func testWrongLogin(t *testing.T, f *fixture) {
	f.must(f.m.Reach(f.context(), false))
	pgtest.WantError(t, f.m.Reach(f.context(), true), nil, "is not the server that was copied")
	f.m.Origin.Password = "wrong"
	pgtest.WantError(t, f.m.Reach(f.context(), false), nil, "correct the user or the password")
	f.m.Origin.Password = migrationtest.Password
	f.m.Origin.Host = "localhost"
	pgtest.WantError(t, f.m.Reach(f.context(), false), nil, "host is a name in its certificate")
}

func testRehearsalWithRows(t *testing.T, f *fixture) {
	f.onOrigin(`CREATE FUNCTION helper(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
		CREATE FUNCTION folded(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN helper($1); END';
		CREATE TABLE indexed (name text PRIMARY KEY);
		CREATE INDEX ON indexed (folded(name));
		INSERT INTO indexed VALUES ('Ann');
		CREATE TABLE versioned (id int PRIMARY KEY CHECK (current_setting('server_version_num')::int < 180000));
		INSERT INTO versioned VALUES (1);
		CREATE TABLE posts (id int PRIMARY KEY, body text, plain tsvector, queries tsquery[],
			size int GENERATED ALWAYS AS (length(body)) STORED,
			words tsvector GENERATED ALWAYS AS (to_tsvector('english', body)) STORED);
		INSERT INTO posts VALUES (1, 'added')`) // PostgreSQL 18 has another stem for this word
	findings := f.inspect()
	wantLines(t, findings.Blockers,
		[]string{"public.indexed", "helper(text) does not exist", "SET search_path"},
		[]string{"public.versioned", "versioned_check"},
		[]string{"PostgreSQL 18 computes other values", `"values of column public.posts.words"`})
	wantLines(t, findings.Warnings, []string{"public.posts.plain", "public.posts.queries", "text search"})
	if len(findings.Blockers) != 3 {
		t.Errorf("the blockers are %q", findings.Blockers)
	}

	f.onOrigin("DROP TABLE indexed, versioned")
	f.start()
	wantLines(t, f.compare(), []string{"table public.posts has other values", `"values of column public.posts.words"`})
	f.m.LeaveBehind = []string{"values of column public.posts.words"}
	f.wantEqual()
	f.onCluster("UPDATE posts SET plain = 'other'")
	wantLines(t, f.compare(), []string{"table public.posts has other values", "column plain"})
}

func testUnprivilegedRehearsal(t *testing.T, f *fixture) {
	// The function fails only in the temporary server, and with the code that is a finding for a view too.
	f.onOrigin(`CREATE FUNCTION probe(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
			IF current_database() <> 'shop' AND EXISTS (SELECT FROM pg_roles WHERE rolsuper AND rolname IN (session_user, current_user))
			THEN RAISE undefined_object USING MESSAGE = 'called by a superuser'; END IF;
			RETURN $1; END $$;
		REVOKE ALL ON FUNCTION probe FROM PUBLIC;
		CREATE DOMAIN probed AS int CHECK (probe(VALUE) > 0);
		CREATE TABLE checked (id int PRIMARY KEY CHECK (probe(id) > 0), other probed);
		CREATE INDEX ON checked (probe(id));
		ALTER TABLE checked ENABLE ROW LEVEL SECURITY;
		INSERT INTO checked VALUES (1, 1)`)
	f.asAdmin(f.Origin, `CREATE FUNCTION public.definer(int) RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT public.probe($1)';
		ALTER TABLE public.checked ADD CHECK (public.definer(id) > 0);
		CREATE MATERIALIZED VIEW public.derived AS SELECT public.probe(id) FROM public.checked;
		GRANT ALL ON public.derived TO app`)
	blockers := f.inspect().Blockers
	wantLines(t, blockers, []string{"a superuser owns public.derived"})
	if len(blockers) != 1 {
		t.Errorf("the blockers are %q", blockers)
	}
}

// pgmq creates its queues like this. pg_dump omits such a table.
func testTableOfAnExtension(t *testing.T, f *fixture) {
	f.onOrigin("CREATE EXTENSION citext", "CREATE TABLE queue (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY)",
		"INSERT INTO queue DEFAULT VALUES", "ALTER EXTENSION citext ADD TABLE queue")
	wantLines(t, f.inspect().Blockers, []string{"table public.queue", "ALTER EXTENSION citext DROP TABLE", "leave_behind"})
	f.start()
	wantLines(t, f.compare(), []string{"table public.queue is missing on the cluster"})
	pgtest.WantError(t, f.drain(), nil, "table public.queue is missing on the cluster")

	f.m.LeaveBehind = []string{"table public.queue"}
	f.wantEqual()
	f.onOrigin("CREATE TABLE later (id int)", "ALTER EXTENSION citext ADD TABLE later")
	pgtest.WantError(t, f.drain(), nil, "table public.later")
	f.onOrigin("ALTER EXTENSION citext DROP TABLE later", "DROP TABLE later")
	f.cutOver(logical.OnCluster)
}

func testLoggedPassword(t *testing.T, f *fixture) {
	const alterRole = "ALTER ROLE " + migrationtest.User
	defer f.asAdmin(f.Origin, alterRole+" RESET log_statement")
	warns := func() bool {
		const warning = "because of log_statement, the origin records the password"
		return strings.Contains(strings.Join(f.inspect().Warnings, "\n"), warning)
	}
	f.asAdmin(f.Origin, alterRole+" SET log_statement = 'ddl'")
	if warns() {
		t.Error("the inspection warns, although the origin logs only DDL")
	}
	f.asAdmin(f.Origin, alterRole+" SET log_statement = 'all'")
	if !warns() {
		t.Error("the inspection does not warn")
	}
	f.m.Cluster.Publisher = nil // there is no way back
	if warns() {
		t.Error("the inspection warns, although the origin gets no password")
	}
}

func testInexpressibleName(t *testing.T, f *fixture) {
	migrationtest.Exec(t, f.Origin, "", `CREATE DATABASE "läden" OWNER app ENCODING LATIN1 LOCALE 'C' TEMPLATE template0`)
	f.m.Origin.Database = "läden"
	wantLines(t, f.inspect().Blockers, []string{"no statement in the encoding LATIN1 can name"})
}

func testWritingConstraint(t *testing.T, f *fixture) {
	// No rollback undoes nextval.
	f.onOrigin("CREATE SEQUENCE calls",
		"CREATE FUNCTION counted(int) RETURNS boolean LANGUAGE sql AS $$SELECT nextval('public.calls') > 0$$",
		"CREATE TABLE checked (id int PRIMARY KEY CHECK (counted(id)))", "INSERT INTO checked VALUES (1)")
	_, err := f.m.Inspect(f.context(), f.target(), logical.Scratch{})
	pgtest.WantError(t, err, nil, "constraint checked_id_check of public.checked: ERROR: cannot execute nextval() in a read-only")
	if calls := f.onOrigin("SELECT last_value FROM calls"); calls != "1" {
		t.Errorf("the function has written %s times, want only for the application's row", calls)
	}
}

func testOwnTypes(t *testing.T, f *fixture) {
	f.onOrigin(createItems, "CREATE EXTENSION citext", "CREATE VIEW names AS SELECT name FROM items")
	f.start()
	for schema, want := range map[string]bool{
		"CREATE TABLE t (list int[], span int4range)": false,
		"CREATE TYPE mood AS ENUM ()":                 true,
		"CREATE TYPE pair AS (a int, b int)":          true,
		"CREATE TYPE span AS RANGE (subtype = time)":  true,
		"CREATE DOMAIN list AS int[]":                 true,
		"CREATE TABLE t (names public.citext[])":      true,
		"CREATE TABLE t (item public.items)":          true,
	} {
		f.onCluster("CREATE SCHEMA s", "SET search_path = s", schema)
		if got, err := f.m.HasOwnTypes(f.context()); err != nil || got != want {
			t.Errorf("%s: got %t, %v", schema, got, err)
		}
		f.onCluster("DROP SCHEMA s CASCADE")
	}
}
