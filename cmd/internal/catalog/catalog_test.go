package catalog_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/catalog"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// marker is a substring of every password, so that leaks can be detected.
const marker = "zq7marker"

// server is one PostgreSQL server, with the spec that was applied last.
type server struct {
	catalog.Server
	t     *testing.T
	node  *pgtest.Node
	major int
	spec  *spec.Cluster
}

func start(t *testing.T, settings ...string) *server {
	node := pgtest.NewPrimary(t, settings...).MustStart(t)
	s := &server{t: t, node: node, major: node.Config.Major, spec: spec.NewCluster("test")}
	login := node.Session()
	s.Server = catalog.Server{
		Connect: login.ConnectTo, Verifies: new(session.VerifierCache).Verifies, Requested: true,
		Password: func(r spec.Role) (string, error) { return marker + r.PasswordFile, nil },
	}
	return s
}

// part runs a subtest on the same server.
func (s *server) part(name string, test func(t *testing.T, s *server)) {
	s.t.Run(name, func(t *testing.T) {
		part := *s
		part.t = t
		test(t, &part)
	})
}

func (s *server) parse(blocks string) *spec.Cluster {
	s.t.Helper()
	text := fmt.Sprintf("cluster \"test\" {\npostgres { version = %d }\nnode \"a\" { host = \"127.0.0.1\" }\n%s\n}\n", s.major, blocks)
	parsed, findings := hclspec.Parse([]hclspec.Source{{Name: "test.hcl", Text: []byte(text)}}, hclspec.Options{})
	if findings.HasErrors() {
		s.t.Fatalf("%v\n%s", findings.Error(), text)
	}
	return parsed
}

func script(statements []objects.Statement) string {
	var text strings.Builder
	for _, s := range statements {
		fmt.Fprintf(&text, "%s: %s %q\n", s.Database, s.SQL, s.Details)
	}
	return text.String()
}

func (s *server) plan(c *spec.Cluster) objects.Plan {
	s.t.Helper()
	plan, err := s.Plan(s.t.Context(), c, spec.PendingObjects(s.spec, c, nil))
	if err != nil {
		s.t.Fatal(err)
	}
	return plan
}

// apply converges to a spec, requires the next plan to be empty, and returns the executed statements.
func (s *server) apply(c *spec.Cluster) string {
	s.t.Helper()
	rest, done, err := s.Converge(s.t.Context(), c, spec.PendingObjects(s.spec, c, nil))
	if err != nil || len(rest.Statements)+len(rest.Problems)+len(rest.Conflicts) > 0 {
		s.t.Fatalf("%v %q %v\nexecuted:\n%sleft:\n%s", err, rest.Problems, rest.Conflicts, script(done), script(rest.Statements))
	}
	s.spec = c
	return script(done)
}

// applyAsPlanned also requires the executed statements to be exactly those of the plan, and the rights to log in
// to be as the plan predicts.
func (s *server) applyAsPlanned(c *spec.Cluster) string {
	s.t.Helper()
	plan := s.plan(c)
	planned := script(plan.Statements)
	predicted := plan.Logins(s.spec).After
	if done := s.apply(c); done != planned {
		s.t.Fatalf("planned:\n%sexecuted:\n%s", planned, done)
	}
	if predicted != nil {
		s.checkRights(*predicted, s.plan(c).Logins(c).Before, planned)
	}
	return planned
}

func (s *server) checkRights(predicted, observed state.LoginRights, statements string) {
	s.t.Helper()
	maps.DeleteFunc(observed.Databases, func(name string, _ state.DatabaseRights) bool {
		_, existed := predicted.Databases[name]
		return !existed && strings.Contains(statements, "CREATE DATABASE "+pgx.Identifier{name}.Sanitize())
	})
	asSet := cmp.Transformer("set", func(names []string) string {
		return fmt.Sprint(slices.Compact(slices.Sorted(slices.Values(names))))
	})
	if diff := cmp.Diff(predicted, observed, asSet, cmpopts.IgnoreFields(state.RoleRights{}, "NewPassword")); diff != "" {
		s.t.Fatalf("the rights to log in differ (-predicted +observed):\n%s\n%s", diff, statements)
	}
}

func (s *server) session(database string) *pgx.Conn {
	s.t.Helper()
	conn, err := s.Connect(s.t.Context(), database)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { session.Close(conn) })
	return conn
}

func (s *server) exec(database, sql string) {
	s.t.Helper()
	conn := s.session(database)
	defer conn.Close(s.t.Context())
	if _, err := conn.Exec(s.t.Context(), sql); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

// wantTrue checks that SQL expressions are true.
func (s *server) wantTrue(database string, expectations ...string) {
	s.t.Helper()
	conn := s.session(database)
	defer conn.Close(s.t.Context())
	for _, expression := range expectations {
		var ok bool
		if err := conn.QueryRow(s.t.Context(), "SELECT "+expression).Scan(&ok); err != nil || !ok {
			s.t.Errorf("%s returned %v, %v; want true", expression, ok, err)
		}
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

func role(name string, attributes ...string) string {
	return fmt.Sprintf("role %q {\n%s\n}\n", name, strings.Join(attributes, "\n"))
}

func database(name string, contents ...string) string {
	return fmt.Sprintf("database %q {\n%s\n}\n", name, strings.Join(contents, "\n"))
}

// grant returns a grant block for objects in the schema public, or for the database.
func grant(role, on string, privileges ...string) string {
	schema, list := `schema = "public"`, strings.ReplaceAll(fmt.Sprintf("%q", privileges), " ", ", ")
	if on == spec.OnDatabase {
		schema = ""
	}
	return fmt.Sprintf("grant {\nrole = %q\non = %q\n%s\nprivileges = %s\n}\n", role, on, schema, list)
}

// Each subtest covers a workflow, or a class of bug that users of other tools have reported.
func TestObjectsOnARealServer(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	// Without autovacuum, a statement waits only for the locks that a subtest takes, so a short lock timeout is
	// deterministic.
	s := start(t, "shared_preload_libraries = 'pg_stat_statements'", "wal_level = logical", "autovacuum = off")
	s.apply(s.parse(database("d")))
	s.part("a concurrent GRANT is retried", concurrentGrant)
	s.part("clients keep their access while their grants change", noGapForClients)
	s.part("ALL, later objects, overlapping blocks and the defaults of PUBLIC converge", grantsConverge)
	s.part("memberships that are automatic or have other grantors", membershipRows)
	s.part("the first block of an object is a change of that object", effectsOfFirstBlocks)
	s.part("the rights to log in follow a cascading revocation", cascadingRevocations)
	s.part("the revert of drift is no effect of another change", effectsWithDrift)
	s.part("passwords appear in no log or output", passwordsAreNotLogged)
	s.part("a hashed password is stored unchanged", hashedPasswords)
	s.part("grants on named objects", namedGrants)
	s.part("the parameters of a role in one database", settingsInOneDatabase)
	s.part("parameters that no block has declared are left alone", undeclaredParameters)
	s.part("an invalid parameter is a conflict", invalidParameters)
	s.part("custom parameters converge in any spelling", customParameters)
	s.part("drops, with objects in other databases", drops)
	s.part("a role is dropped together with its objects", dropsWithOwner)
	s.part("DROP OWNED keeps an object that is newer than the plan", objectCreatedBeforeDrop)
	s.part("a new owner keeps its privileges", newOwner)
	s.part("the owner of a database cannot redirect the session", pinnedSession)
	s.part("locks postpone only what depends on them", lockedObjects)
	s.part("a drop that has to wait does no harm", waitingDrops)
	s.part("accepted drift has an empty plan", acceptedDrift)
	s.part("impossible declarations are conflicts", impossibleDeclarations)
	s.part("the update of an extension keeps the privileges on its objects", updatedExtension)
	s.part("a role and a database are renamed together or not at all", renamesAreAtomic)
	s.part("unusual names, renames, publications and slots", unusualNames)
	s.part("a database that a migration has closed stays closed", closedByMigration)
	s.part("import has an empty plan", importRoundTrip)
	s.part("import grants nothing later, and notes its omissions", importDoesNotWiden)
}

func closedByMigration(t *testing.T, s *server) {
	s.exec("d", "CREATE SCHEMA ram_gate; REVOKE CONNECT ON DATABASE d FROM PUBLIC")
	c := s.parse(role("forgotten") + database("d", grant("forgotten", "database", "connect")))
	s.apply(c)
	s.wantTrue("d", "NOT has_database_privilege('forgotten', 'd', 'connect')")
	contains(t, strings.Join(s.plan(c).Warnings, "\n"), "drop its schema ram_gate")

	s.exec("d", "DROP SCHEMA ram_gate")
	s.apply(c)
	s.wantTrue("d", "has_database_privilege('forgotten', 'd', 'connect')")
	s.exec("d", "GRANT CONNECT ON DATABASE d TO PUBLIC")
}

func concurrentGrant(t *testing.T, s *server) {
	s.exec("d", "CREATE TABLE public.busy (); CREATE ROLE migration")
	other := s.session("d")
	if _, err := other.Exec(t.Context(), "BEGIN; GRANT SELECT ON public.busy TO migration"); err != nil {
		t.Fatal(err)
	}
	c, result := s.parse(role("c1")+database("d", grant("c1", "tables", "select"))), make(chan error, 1)
	go func() {
		rest, _, err := s.Converge(t.Context(), c, nil)
		if err == nil && len(rest.Statements) > 0 {
			err = fmt.Errorf("%q", rest.Problems)
		}
		result <- err
	}()
	pgtest.WaitFor(t, "the statement to block",
		func() bool { return s.node.SQL(t, "SELECT count(*)::text FROM pg_locks WHERE NOT granted") != "0" })
	if _, err := other.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	if err := <-result; err != nil {
		t.Error(err)
	}
	s.wantTrue("d", "has_table_privilege('c1', 'public.busy', 'select')", "has_table_privilege('migration', 'public.busy', 'select')")
}

// The client has the SELECT privilege in every version of the spec. The versions differ in the group through which the
// client has it, and in the other privileges.
func noGapForClients(t *testing.T, s *server) {
	s.exec("d", "CREATE TABLE public.hot ()")
	version := func(i int) *spec.Cluster {
		group, other := fmt.Sprint("g", i/2%2), []string{"insert", "update", "all"}[i%3]
		return s.parse(role("g0") + role("g1") + role("client", `member_of = ["`+group+`"]`) +
			database("d", grant(group, "tables", "select", other), grant(fmt.Sprint("g", 1-i/2%2), "tables")))
	}
	s.apply(version(0))
	client, ctx := s.session("d"), t.Context()
	if _, err := client.Exec(ctx, "SET ROLE client"); err != nil {
		t.Fatal(err)
	}
	var stop atomic.Bool
	var queries atomic.Int64
	result := make(chan error, 1)
	go func() {
		var err error
		for ; err == nil && !stop.Load(); queries.Add(1) {
			_, err = client.Exec(ctx, "SELECT pg_sleep(0.001), count(*) FROM public.hot")
		}
		result <- err
	}()
	changes := 100
	if testenv.Abridged(t) {
		changes = 12
	}
	for i := 1; i <= changes; i++ {
		if s.apply(version(i)) == "" {
			t.Errorf("change %d executed nothing", i)
		}
	}
	stop.Store(true)
	if err := <-result; err != nil || queries.Load() == 0 {
		t.Errorf("after %d queries: %v", queries.Load(), err)
	}
}

func grantsConverge(t *testing.T, s *server) {
	c := s.parse(role("r") + role("w") + database("settle", `owner = "w"`, `schema "empty" {}`, `extension "pgcrypto" {}`,
		grant("r", "tables", "select"), grant("r", "tables", "insert"), grant("w", "sequences", "all"), grant("r", "functions", "execute"),
		grant("pg_monitor", "tables", "all"), strings.ReplaceAll(grant("r", "tables", "select"), "public", "empty"),
		grant("w", "schema", "all"), grant("public", "database"), grant("public", "functions"), grant("public", "schema")))
	s.applyAsPlanned(c)
	s.exec("settle", `SET ROLE w; CREATE TABLE public.later (id serial); CREATE PROCEDURE public.p(int) LANGUAGE sql AS 'SELECT'`)
	if plan := s.plan(c); len(plan.Statements) > 0 {
		t.Errorf("default privileges do not cover new objects:\n%s", script(plan.Statements))
	}
	s.exec("settle", `CREATE ROLE outsider SUPERUSER; SET ROLE outsider; CREATE TABLE public.of_another ();
		CREATE PROCEDURE public.q(public.later) LANGUAGE sql AS 'SELECT'`)
	contains(t, s.applyAsPlanned(c), `GRANT INSERT, SELECT ON TABLE "public".of_another TO "r"`)
	s.wantTrue("settle", "has_table_privilege('r', 'public.later', 'select')", "has_table_privilege('r', 'public.later', 'insert')",
		"has_table_privilege('pg_monitor', 'public.of_another', 'trigger')", "NOT has_database_privilege('r', 'settle', 'connect')",
		"NOT has_function_privilege('public', 'public.p(int)', 'execute')", "NOT has_schema_privilege('r', 'public', 'usage')",
		"has_function_privilege('r', 'public.q(public.later)', 'execute')",
		"(SELECT proacl IS NULL FROM pg_proc WHERE proname = 'gen_random_bytes')")
}

func membershipRows(_ *testing.T, s *server) {
	s.exec("", `CREATE ROLE team; CREATE ROLE lead CREATEROLE; CREATE ROLE dev; GRANT team TO lead WITH ADMIN OPTION;
		SET ROLE lead; GRANT team TO dev; CREATE ROLE made`)
	options := ""
	if s.major >= 16 {
		options = "inherit = false"
	}
	s.applyAsPlanned(s.parse(role("team") + role("dev") +
		role("lead", "createrole = true", "membership \"team\" {\nadmin = true\n"+options+"\n}")))
	s.wantTrue("", "NOT pg_has_role('dev', 'team', 'member')", "pg_has_role('lead', 'team', 'member with admin option')")
	if s.major >= 16 {
		s.wantTrue("", "pg_has_role('lead', 'made', 'member with admin option')", "NOT pg_has_role('lead', 'team', 'usage')")
	}
	s.applyAsPlanned(s.parse(role("team", `member_of = ["lead"]`) + role("lead"))) // reversing the membership must not fail as a cycle
}

func passwordsAreNotLogged(t *testing.T, s *server) {
	version := func(file, more string) *spec.Cluster {
		return s.parse(role("secret", "login = true", `password_file = "`+file+`"`, more) +
			database("d", `extension "pg_stat_statements" {}`))
	}
	outputs := s.applyAsPlanned(version("/1", "")) + s.applyAsPlanned(version("/2", ""))
	contains(t, outputs, `ALTER ROLE "secret" PASSWORD '(sensitive)'`)
	conn, err := pgx.Connect(t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d dbname=d user=secret password=%s/2",
		s.node.Config.Port, marker))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())

	// The server logs a statement that fails, unless the session prevents it.
	failing := s.Server
	failing.Connect = func(ctx context.Context, database string) (*pgx.Conn, error) {
		conn, err := s.Connect(ctx, database)
		if err == nil {
			_, err = conn.Exec(ctx, "SET default_transaction_read_only = on")
		}
		return conn, err
	}
	rest, _, err := failing.Converge(t.Context(), version("/3", ""), nil)
	if err != nil || len(rest.Problems) != 1 {
		t.Fatalf("got error %v and problems %q, want only one problem", err, rest.Problems)
	}
	s.wantTrue("d", "NOT EXISTS (SELECT FROM public.pg_stat_statements WHERE query ~* 'ALTER ROLE.*PASSWORD')")
	log, err := os.ReadFile(s.node.LogFile())
	if err != nil {
		t.Fatal(err)
	}
	outputs += string(log)
	contains(t, outputs, "cannot execute ALTER ROLE in a read-only transaction")
	if outputs += rest.Problems[0]; strings.Contains(outputs, marker) || strings.Contains(outputs, "SCRAM-SHA-256$") {
		t.Errorf("a password or verifier is in:\n%s", outputs)
	}
}

func customParameters(_ *testing.T, s *server) {
	long := strings.Repeat("a", 40) + "." + strings.Repeat("b", 40)
	s.exec("", `CREATE ROLE tuned; ALTER ROLE tuned SET "app.tenantId" = 1; ALTER ROLE tuned SET "app.Region" = 1;
		ALTER ROLE tuned SET `+long+` = 1`)
	s.applyAsPlanned(s.parse(role("tuned", `parameters = { "app.tenantid" = "1", "`+long+`" = "1" }`)))
	s.applyAsPlanned(s.parse(role("tuned", `parameters = { "app.region" = "2" }`)))
	s.wantTrue("", "(SELECT rolconfig = '{app.Region=2}' FROM pg_roles WHERE rolname = 'tuned')")
}

func objectCreatedBeforeDrop(t *testing.T, s *server) {
	s.exec("d", "CREATE ROLE active; GRANT USAGE ON SCHEMA public TO active")
	s.BeforeDrop = func(context.Context) error {
		s.exec("d", "CREATE TABLE public.recent (); ALTER TABLE public.recent OWNER TO active")
		return nil
	}
	c := s.parse(role("active", `ensure = "absent"`))
	rest, _, err := s.Converge(t.Context(), c, spec.PendingObjects(s.spec, c, nil))
	if err != nil {
		t.Fatal(err)
	}
	contains(t, fmt.Sprint(rest.Conflicts), "owns 1 object in database d")
	s.wantTrue("d", "to_regclass('public.recent') IS NOT NULL")
	s.exec("d", "DROP OWNED BY active; DROP ROLE active")
}

func drops(t *testing.T, s *server) {
	s.exec("", "CREATE DATABASE undeclared")
	s.exec("", "CREATE DATABASE doomed")
	s.exec("undeclared", `CREATE ROLE leaver; CREATE ROLE friend; CREATE TABLE public.owned (); ALTER TABLE public.owned OWNER TO leaver;
		CREATE TABLE public.shared (); GRANT SELECT ON public.shared TO leaver WITH GRANT OPTION;
		SET ROLE leaver; GRANT SELECT ON public.shared TO friend`)
	s.exec("d", `CREATE SCHEMA old; CREATE TABLE old.t AS SELECT 1 AS n; CREATE VIEW public.outside AS TABLE old.t; CREATE EXTENSION citext SCHEMA public`)
	const absent = `ensure = "absent"`
	contains(t, fmt.Sprint(s.plan(s.parse(role("leaver", absent))).Conflicts), "owns 1 object in database undeclared", "reassign_to")

	c := s.parse(role("heir") + role("leaver", absent, `reassign_to = "heir"`) + database("doomed", absent) +
		database("d", `schema "old" { `+absent+` }`, `extension "citext" { `+absent+` }`))
	points := 0
	s.BeforeDrop = func(context.Context) error {
		points++
		s.wantTrue("d", "to_regclass('old.t') IS NOT NULL")
		return nil
	}
	contains(t, script(s.plan(c).Statements), "friend loses the privileges", "heir receives 1 object", "the database has ",
		": view public.outside", "table old.t", `DROP EXTENSION "citext" ["no dependent objects"]`)
	s.apply(c)
	s.wantTrue("undeclared", "to_regrole('leaver') IS NULL", "has_table_privilege('heir', 'public.owned', 'select')",
		"NOT EXISTS (SELECT FROM pg_database WHERE datname = 'doomed')")

	s.exec("d", "CREATE SCHEMA old")
	if done := s.apply(c); done != "" || points != 1 {
		t.Errorf("%d restore points; an object that reappeared was dropped without approval:\n%s", points, done)
	}
}

func newOwner(_ *testing.T, s *server) {
	version := func(owner, other string) *spec.Cluster {
		return s.parse(role("o1") + role("o2") + database("d", `schema "public" { owner = "`+owner+`" }`,
			grant(owner, "schema"), grant(other, "schema", "usage")))
	}
	s.exec("d", "REVOKE CREATE ON SCHEMA public FROM PUBLIC") // the default before PostgreSQL 15
	s.applyAsPlanned(version("o1", "o2"))
	s.applyAsPlanned(version("o2", "o1"))
	s.wantTrue("d", "has_schema_privilege('o2', 'public', 'create')", "NOT has_schema_privilege('o1', 'public', 'create')",
		"(SELECT nspacl @> 'o1=U/o2'::aclitem FROM pg_namespace WHERE nspname = 'public')")
}

func pinnedSession(_ *testing.T, s *server) {
	s.exec("", "CREATE ROLE tenant")
	s.exec("", "CREATE DATABASE tenant OWNER tenant")
	s.exec("tenant", `SET ROLE tenant; CREATE TABLE public.pg_namespace (); ALTER DATABASE tenant SET search_path = public, pg_catalog;
		ALTER DATABASE tenant SET default_transaction_read_only = on; ALTER DATABASE tenant SET role = tenant`)
	s.applyAsPlanned(s.parse(role("guest") + database("tenant", `schema "s" {}`, grant("guest", "tables", "select"))))
	s.wantTrue("tenant", "has_table_privilege('guest', 'public.pg_namespace', 'select')", "to_regnamespace('s') IS NOT NULL")
}

func lockedObjects(t *testing.T, s *server) {
	const absent = `ensure = "absent"`
	groups := role("old") + role("new")
	s.apply(s.parse(groups + role("mover", `member_of = ["old"]`) + role("fired", "login = true", `member_of = ["old"]`) +
		role("stubborn") + role("gone") + role("entangled", "login = true") + database("trash") + database("locked")))
	s.exec("locked", "CREATE TABLE public.t (); GRANT SELECT ON public.t TO old, entangled")
	holder := s.session("locked")
	if _, err := holder.Exec(t.Context(), "BEGIN; GRANT INSERT ON public.t TO old; ALTER ROLE stubborn PASSWORD NULL"); err != nil {
		t.Fatal(err)
	}
	c := s.parse(groups + role("mover", `member_of = ["new"]`) + role("stubborn", "createdb = true") + role("fired") +
		role("gone", absent) + role("entangled", absent) + database("trash", absent) +
		database("locked", grant("new", "tables", "select")) + database("d", `schema "unblocked" {}`))
	shortTimeout := s.Server
	shortTimeout.LockTimeout = 50 * time.Millisecond
	rest, _, err := shortTimeout.Converge(t.Context(), c, spec.PendingObjects(s.spec, c, nil))
	if err != nil {
		t.Fatal(err)
	}
	contains(t, fmt.Sprint(rest.Problems), "role.stubborn: ALTER ROLE", "lock timeout",
		`REVOKE "old" FROM "mover" waits for database.locked.grant.new`)
	s.wantTrue("d", "NOT pg_has_role('fired', 'old', 'member')", "to_regrole('gone') IS NULL", "to_regnamespace('unblocked') IS NOT NULL",
		"NOT EXISTS (SELECT FROM pg_roles WHERE rolname IN ('fired', 'entangled') AND rolcanlogin)",
		"NOT EXISTS (SELECT FROM pg_database WHERE datname = 'trash')")
	s.wantTrue("locked", "has_table_privilege('mover', 'public.t', 'select')")
	if _, err := holder.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	s.apply(c)
	s.wantTrue("locked", "has_table_privilege('mover', 'public.t', 'select')", "NOT pg_has_role('mover', 'old', 'member')")
}

func waitingDrops(t *testing.T, s *server) {
	const absent = `ensure = "absent"`
	s.apply(s.parse(database("subscriber") + database("d", `schema "queried" {}`)))
	s.exec("subscriber", "CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE)")
	s.exec("d", "CREATE TABLE queried.t ()")
	reader := s.session("d")
	if _, err := reader.Exec(t.Context(), "BEGIN; TABLE queried.t"); err != nil {
		t.Fatal(err)
	}
	c := s.parse(database("subscriber", absent) + database("d", `schema "queried" { `+absent+` }`))
	retry := s.Server
	retry.Requested = false
	retry.LockTimeout = time.Hour // queries would queue for this long, and the test would time out
	rest, _, err := retry.Converge(t.Context(), c, spec.PendingObjects(s.spec, c, nil))
	if err != nil {
		t.Fatal(err)
	}
	contains(t, fmt.Sprint(rest.Problems), "DROP SCHEMA", "lock timeout")
	contains(t, fmt.Sprint(rest.Held), "the drop of database subscriber is held, because it has 1 subscription")

	if _, err := reader.Exec(t.Context(), "ROLLBACK"); err != nil {
		t.Fatal(err)
	}
	s.exec("subscriber", "DROP SUBSCRIPTION feed")
	retry.Waiting = rest.Waiting()
	if _, _, err := retry.Converge(t.Context(), c, spec.PendingObjects(s.spec, c, nil)); err != nil {
		t.Fatal(err)
	}
	s.wantTrue("d", "to_regnamespace('queried') IS NULL", "EXISTS (SELECT FROM pg_database WHERE datname = 'subscriber')")
	s.apply(c)
	s.wantTrue("d", "NOT EXISTS (SELECT FROM pg_database WHERE datname = 'subscriber')")
}

func acceptedDrift(t *testing.T, s *server) {
	c := s.parse(role("a1", `password_file = "/a1"`, `parameters = { TimeZone = "UTC", work_mem = "1MB" }`) +
		role("a2") + role("a3") + role("a4") +
		database("drifting", `owner = "a1"`, `schema "kept" { owner = "a1" }`, `schema "dropped" {}`,
			`extension "hstore" { schema = "public" }`,
			`publication "feed" {}`, `role_settings "a4" { parameters = { work_mem = "1MB" } }`,
			grant("a2", "database", "connect"), grant("a2", "schema", "usage"), grant("a4", "tables")))
	s.apply(c)
	s.exec("drifting", `ALTER ROLE a1 CREATEDB; ALTER ROLE a1 SET work_mem = '9MB'; GRANT a2 TO a1; DROP ROLE a3;
		ALTER DATABASE drifting CONNECTION LIMIT 20; ALTER SCHEMA kept OWNER TO a2; DROP SCHEMA dropped;
		ALTER EXTENSION hstore SET SCHEMA kept; GRANT CREATE ON SCHEMA public TO a2 WITH GRANT OPTION;
		CREATE TABLE public.one (); CREATE TABLE public.two (); ALTER PUBLICATION feed ADD TABLE public.one;
		GRANT SELECT ON public.one TO a4; ALTER ROLE a4 IN DATABASE drifting SET work_mem = '7MB'`)
	accepted, omitted := *c, []string(nil)
	shown := ""
	for _, d := range objects.ManualChanges(s.plan(c).Statements) {
		shown += d.Path + ": " + d.Have + "\n"
		if !objects.Accept(&accepted, d) {
			omitted = append(omitted, d.Path)
		}
	}
	contains(t, shown, `role.a1: createdb = true; member_of = ["a2"]; work_mem = 9MB`+"\n", "role.a3: dropped\n",
		"drifting: connection_limit = 20\n", "schema.kept: owner = a2\n", "role_settings.a4: work_mem = 7MB\n")
	text := string(hclspec.EncodeObjects(&accepted))
	contains(t, text, `"/a1"`, "TimeZone", `["one"]`, `"7MB"`)
	if left := script(s.plan(s.parse(text)).Statements); len(omitted) > 0 || left != "" {
		t.Errorf("omitted %q, and the plan is:\n%s\n%s", omitted, left, text)
	}
	s.applyAsPlanned(c)
}

func impossibleDeclarations(t *testing.T, s *server) {
	s.exec("d", "CREATE EXTENSION hstore SCHEMA public VERSION '1.7'")
	plan := s.plan(s.parse(database("far", `tablespace = "nowhere"`) + database("foreign", `locale = "xx_YY.UTF-8"`) +
		database("d", `extension "hstore" { version = "1.5" }`, `extension "earthdistance" {}`,
			`extension "plpgsql" { schema = "public" }`)))
	contains(t, fmt.Sprint(plan.Conflicts), `tablespace "nowhere" does not exist`, `no update path to "1.5"`,
		"requires extension cube", "not relocatable", `locale "xx_YY.UTF-8" does not exist`)
	if len(plan.Statements) > 0 {
		t.Errorf("statements that must fail are planned:\n%s", script(plan.Statements))
	}
	contains(t, fmt.Sprint(s.plan(s.parse(role("x", `renamed_from = "typo"`))).Warnings),
		`role.x is created, because renamed_from names "typo"`)
	contains(t, fmt.Sprint(s.plan(s.parse(database("d", `renamed_from = "settle"`))).Conflicts),
		`"settle" cannot be renamed, because "d" exists too`)
	s.applyAsPlanned(s.parse(database("native", `locale = "C"`) + database("d", `extension "cube" {}`, `extension "earthdistance" {}`)))
}

func updatedExtension(t *testing.T, s *server) {
	version := func(version string) *spec.Cluster {
		block := fmt.Sprintf(`extension "pg_stat_statements" { version = %q }`, version)
		return s.parse(role("watcher") + database("watched", block))
	}
	s.apply(version("1.6"))
	s.exec("watched", `REVOKE SELECT ON public.pg_stat_statements FROM PUBLIC;
		GRANT SELECT ON public.pg_stat_statements TO watcher;
		GRANT EXECUTE ON FUNCTION public.pg_stat_statements_reset TO watcher`)
	contains(t, s.applyAsPlanned(version("1.8")), `ALTER EXTENSION "pg_stat_statements" UPDATE TO '1.8'`)
	s.wantTrue("watched", "NOT has_table_privilege('public', 'public.pg_stat_statements', 'SELECT')",
		"has_table_privilege('watcher', 'public.pg_stat_statements', 'SELECT')",
		"has_function_privilege('watcher', 'public.pg_stat_statements_reset(oid, oid, bigint)', 'EXECUTE')")
}

func unusualNames(t *testing.T, s *server) {
	version := func(name, previous string) *spec.Cluster {
		c := s.parse("")
		c.Roles = []spec.Role{{
			Name: name, RenamedFrom: previous, ValidUntil: "2031-02-03T04:05:06+01:00", ConnectionLimit: new(0),
			Parameters: map[string]string{"search_path": `"$user", "a, b"`, "TimeZone": "utc", "my.text": `it's \ 100%`},
		}}
		c.Databases = []spec.Database{{
			Name: name, RenamedFrom: previous, Owner: name, Encoding: "UTF8", Locale: "C", Parameters: map[string]string{"search_path": ""},
			Schemas:      []spec.Schema{{Name: name, RenamedFrom: previous}},
			Extensions:   []spec.Extension{{Name: "hstore", Schema: name, Version: map[bool]string{true: "1.5", false: "1.7"}[previous == ""]}},
			Grants:       []spec.Grant{{Role: "pg_monitor", On: spec.OnTables, Schema: name, Privileges: []string{"select"}}},
			Publications: []spec.Publication{{Name: "p", Tables: []string{"public.t"}, Publish: []string{"update", "insert"}}},
		}}
		if s.major >= 15 {
			c.Databases[0].Publications[0].Schemas = []string{name}
		}
		return c
	}
	const first, second = `a "B" 'c' \d %s`, "Größe; --"
	s.applyAsPlanned(version(first, ""))
	s.exec(first, "CREATE TABLE public.t (n int PRIMARY KEY)")
	renamed := version(second, first)
	renamed.Slots = []spec.Slot{{Name: "cdc", Plugin: "pgoutput", Database: second}}
	contains(t, s.applyAsPlanned(renamed), `ADD TABLE ONLY "public"."t"`, "ALTER ROLE", "ALTER SCHEMA", "RENAME TO", "UPDATE TO '1.7'")
	s.wantTrue(second, "(SELECT database = current_database() FROM pg_replication_slots WHERE slot_name = 'cdc')")
	renamed.Databases[0].Encoding = "LATIN1"
	contains(t, fmt.Sprint(s.plan(renamed).Conflicts), `encoding is "UTF8" and cannot change`)
}

func importRoundTrip(t *testing.T, s *server) {
	imported, notes, err := objects.Import(s.major, s.Connect.Reader(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	text := string(hclspec.EncodeObjects(imported))
	contains(t, text, `role "heir"`, `database "settle"`, `extension "pgcrypto"`, `publication "p"`, `["select", "insert"]`,
		`["busy"]`, `role_settings "local"`)
	contains(t, fmt.Sprint(notes), "default privileges are omitted")
	if plan := s.plan(s.parse(text)); len(plan.Statements)+len(plan.Conflicts) > 0 {
		t.Errorf("got conflicts %v and statements\n%s\nwant none for the imported spec\n%s", plan.Conflicts, script(plan.Statements), text)
	}
}

func importDoesNotWiden(t *testing.T, s *server) {
	s.exec("", "CREATE DATABASE site")
	s.exec("site", `CREATE ROLE anon; CREATE SCHEMA api; GRANT USAGE ON SCHEMA api TO anon;
		CREATE TABLE api.posts (id int PRIMARY KEY, draft bool); GRANT SELECT ON api.posts TO anon;
		GRANT UPDATE (draft) ON api.posts TO anon; CREATE TYPE api.mood AS ENUM (); REVOKE USAGE ON TYPE api.mood FROM PUBLIC;
		GRANT EXECUTE ON FUNCTION pg_switch_wal() TO anon; ALTER ROLE anon SET app.password = 'x';
		CREATE FUNCTION api.admin() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'`)
	if s.major >= 15 {
		s.exec("site", "CREATE PUBLICATION published FOR TABLE api.posts WHERE (id > 0)")
	}
	imported, notes, err := objects.Import(s.major, s.Connect.Reader(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	c := s.parse(string(hclspec.EncodeObjects(imported)))
	s.apply(c)
	s.exec("site", `CREATE TABLE api.secrets (); REVOKE EXECUTE ON FUNCTION api.admin() FROM PUBLIC;
		REVOKE CONNECT ON DATABASE site FROM PUBLIC; DROP TABLE api.posts; CREATE TABLE api.posts ()`)
	if done := s.apply(c); done != `site: GRANT SELECT ON TABLE "api".posts TO "anon" []`+"\n" {
		t.Errorf("after a migration, the imported spec executes:\n%s", done)
	}
	text := strings.Join(notes, "\n")
	contains(t, text, "column draft of table api.posts", "type api.mood", "function pg_switch_wal()", "parameter app.password")
	if s.major >= 15 {
		contains(t, text, "database.site.publication.published is omitted", "row filter or column list of api.posts")
	}
	if strings.Contains(text, "database.native") {
		t.Errorf("an unchanged database has notes:\n%s", text)
	}
}

func hashedPasswords(t *testing.T, s *server) {
	scram, err := session.Verifier("real")
	if err != nil {
		t.Fatal(err)
	}
	c := s.parse(role("hashed", "login = true", `password_file = "/hash"`))
	for text, stored := range map[string]bool{
		scram: true, "md5" + strings.Repeat("0a", 16): true, scram + "'": false, "md5" + strings.Repeat("0A", 16): false,
	} {
		s.Password = func(spec.Role) (string, error) { return text, nil }
		s.applyAsPlanned(c)
		got := s.node.SQL(t, "SELECT rolpassword FROM pg_authid WHERE rolname = 'hashed'")
		if stored && got != text || !stored && !session.Verifies(got, text) {
			t.Errorf("the password %s is stored as %s", text, got)
		}
	}
}

func namedGrants(t *testing.T, s *server) {
	named := func(block, objects string) string { return strings.Replace(block, "{", "{\nobjects = "+objects, 1) }
	s.exec("", "CREATE DATABASE named")
	s.exec("named", `CREATE TABLE public.open (id serial); CREATE TABLE public."Se""cret" (); CREATE TABLE public.plain ();
		CREATE FUNCTION public."F"(int, text) RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE EXTENSION pgcrypto SCHEMA public;
		CREATE FUNCTION public."F"() RETURNS int LANGUAGE sql AS 'SELECT 1';
		CREATE ROLE n1; GRANT INSERT ON public.open, public.plain TO n1`)
	c := s.parse(role("n1") + role("n2") + database("named",
		named(grant("n1", "tables", "select"), `["open", "later"]`), named(grant("n1", "sequences", "usage"), `["open_id_seq"]`),
		grant("n2", "tables", "select"), named(grant("n2", "tables"), `["Se\"cret"]`),
		named(grant("public", "functions"), `["F(integer, text)", "gen_random_bytes(integer)"]`)))
	contains(t, fmt.Sprint(s.plan(c).Warnings), "do not exist in schema public: later")
	s.applyAsPlanned(c)
	s.exec("named", "CREATE TABLE public.later (); CREATE TABLE public.other ()")
	s.applyAsPlanned(c)
	s.wantTrue("named", "has_table_privilege('n1', 'public.open', 'select')", "NOT has_table_privilege('n1', 'public.open', 'insert')",
		"has_table_privilege('n1', 'public.plain', 'insert')", "NOT has_table_privilege('n1', 'public.plain', 'select')",
		"has_table_privilege('n1', 'public.later', 'select')", "NOT has_table_privilege('n1', 'public.other', 'select')",
		"has_sequence_privilege('n1', 'public.open_id_seq', 'usage')", "has_table_privilege('n2', 'public.other', 'select')",
		`NOT has_table_privilege('n2', 'public."Se""cret"', 'select')`, `has_function_privilege('n1', 'public."F"()', 'execute')`,
		`NOT has_function_privilege('n1', 'public."F"(int, text)', 'execute')`,
		"NOT has_function_privilege('n1', 'public.gen_random_bytes(int)', 'execute')")
}

func settingsInOneDatabase(t *testing.T, s *server) {
	c := s.parse(role("local") + database("tuned", `role_settings "local" { parameters = { work_mem = "9MB" } }`))
	s.applyAsPlanned(c)
	s.exec("", "ALTER ROLE local IN DATABASE tuned SET work_mem = '1MB'")
	s.applyAsPlanned(c)
	s.wantTrue("", `(SELECT setconfig = '{work_mem=9MB}' AND datname = 'tuned'
		FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase WHERE setrole = 'local'::regrole)`)
}

func invalidParameters(t *testing.T, s *server) {
	const valid = `parameters = { timezone = "Europe/Berlin", role = "zoned", default_text_search_config = "public.later" }`
	c := s.parse(role("zoned", `parameters = { timezone = "Europe/Berln" }`) + role("fine", valid) +
		database("dated", `parameters = { datestyle = "ISO, YDM2" }`, `role_settings "fine" { parameters = { lc_time = "xx_YY" } }`))
	pending := spec.PendingObjects(s.spec, c, nil)
	plan, err := s.Check(t.Context(), c, pending)
	if err != nil || len(plan.Conflicts) != 3 {
		t.Fatalf("got error %v and conflicts %v, want three conflicts", err, plan.Conflicts)
	}
	contains(t, fmt.Sprint(plan.Conflicts), `"Europe/Berln"`, "database.dated ", "database.dated.role_settings.fine")
	s.wantTrue("", "NOT EXISTS (SELECT FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase WHERE datname = 'template0')")
	rest, _, err := s.Converge(t.Context(), s.parse(role("zoned", `parameters = { timezone = "Europe/Berln" }`)), pending)
	if err != nil || len(rest.Problems) > 0 || len(rest.Conflicts) != 1 {
		t.Errorf("got error %v, problems %q and conflicts %v, want one conflict", err, rest.Problems, rest.Conflicts)
	}
}

func TestPlanWarnsOfPublishedTablesWithoutReplicaIdentity(t *testing.T) {
	s := start(t, "wal_level = logical")
	s.apply(s.parse(`database "shop" {}`))
	_, err := s.session("shop").Exec(t.Context(), `
		CREATE TABLE public.keyless (id int);
		CREATE TABLE public.keyed (id int PRIMARY KEY);
		CREATE TABLE public.whole (id int);
		ALTER TABLE public.whole REPLICA IDENTITY FULL;
		CREATE UNLOGGED TABLE public.scratch (id int);
		CREATE TABLE public.parent (id int) PARTITION BY LIST (id);
		CREATE TABLE public.leaf PARTITION OF public.parent DEFAULT`)
	if err != nil {
		t.Fatal(err)
	}
	with := func(attributes string) *spec.Cluster {
		return s.parse("database \"shop\" {\npublication \"p\" {\n" + attributes + "\n}\n}")
	}
	named := func(attributes string) string {
		_, rest, _ := strings.Cut(fmt.Sprint(s.plan(with(attributes)).Warnings), "without a replica identity: ")
		tables, _, _ := strings.Cut(rest, ";")
		return tables
	}
	const keyless = `tables = ["public.keyless"]`
	for attributes, want := range map[string]string{
		keyless:                              "public.keyless",
		keyless + "\npublish = [\"insert\"]": "",
		`tables = ["public.keyed", "public.whole"]`: "",
		`tables = ["public.parent"]`:                "public.leaf",
		`all_tables = true`:                         "public.keyless, public.leaf",
	} {
		if got := named(attributes); got != want {
			t.Errorf("%s: the warning names %q, want %q", attributes, got, want)
		}
	}
	s.apply(with(keyless))
	if got := named(keyless); got != "" {
		t.Errorf("a plan without changes warns of %q", got)
	}
}
