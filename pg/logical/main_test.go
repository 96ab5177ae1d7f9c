package logical_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/logical"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// TestMigration runs the cases that migrate from PostgreSQL 17 to 18. They share the two servers.
func TestMigration(t *testing.T) {
	runCases(t, migrationtest.Start(t, 17, 18), slices.Concat(cutoverCases, compareCases, copyCases, streamCases, inspectCases))
}

// testCase is a test that begins with an empty database on the origin.
type testCase struct {
	name string
	run  func(*testing.T, *fixture)
}

func runCases(t *testing.T, servers *migrationtest.Servers, cases []testCase) {
	for i, c := range cases {
		t.Run(c.name, func(t *testing.T) { c.run(t, newFixture(t, servers, i)) })
	}
}

// fixture is one migration. Its methods take the place of the leader and of the worker, and fail the test on error.
type fixture struct {
	*migrationtest.Servers
	t *testing.T
	// m is the migration in its present stage.
	m logical.Migration
}

func newFixture(t *testing.T, s *migrationtest.Servers, number int) *fixture {
	s.CreateDatabase(t)
	origin, cluster := s.Origin.Config, s.Cluster.Config
	login := pg.NodeConninfo(s.Cluster.SocketDir(), cluster.Port, pg.OwnSuperuser)
	login["password"] = pgtest.Password
	return &fixture{Servers: s, t: t, m: logical.Migration{
		ID: fmt.Sprintf("%08x", number), Serial: 1, Term: 1, Serving: logical.OnOrigin, WALLimit: pg.GB,
		Origin: logical.Origin{
			Host: origin.Host, Port: origin.Port, Database: migrationtest.Database, User: migrationtest.User,
			Password: migrationtest.Password, CAs: s.CAs,
		},
		Cluster: logical.Cluster{
			Database: migrationtest.Database, Login: login, Programs: s.Cluster.Programs, DataDir: s.Cluster.DataDir(),
			Connect: func(ctx context.Context, database string) (*pgx.Conn, error) {
				return s.Cluster.Session().ConnectTo(ctx, database)
			},
			Applier: pg.MigrationPrefix + "applier", Reader: session.Role{Name: pg.MigrationPrefix + "reader", Password: "secret"},
			Publisher: pg.Conninfo{"host": cluster.Host, "port": fmt.Sprint(cluster.Port)},
		},
	}}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// context returns a context that ends a call which would otherwise hang.
func (f *fixture) context() context.Context {
	ctx, cancel := context.WithTimeout(f.t.Context(), 2*time.Minute)
	f.t.Cleanup(cancel)
	return ctx
}

func (f *fixture) onOrigin(statements ...string) string {
	f.t.Helper()
	return migrationtest.AsApp(f.t, f.Origin, statements...)
}

func (f *fixture) onCluster(statements ...string) string {
	f.t.Helper()
	return migrationtest.AsApp(f.t, f.Cluster, statements...)
}

// asAdmin runs statements in the migrated database as a superuser.
func (f *fixture) asAdmin(n *pgtest.Node, statements ...string) string {
	f.t.Helper()
	return migrationtest.Exec(f.t, n, migrationtest.Database, statements...)
}

// logIn opens a session of the application, and runs statements in it.
func (f *fixture) logIn(n *pgtest.Node, statements ...string) *pgx.Conn {
	f.t.Helper()
	conn, err := migrationtest.LogIn(f.context(), n)
	f.must(err)
	f.t.Cleanup(func() { session.Close(conn) })
	migrationtest.Run(f.t, conn, statements...)
	return conn
}

// load runs a script of the cluster tests on the origin.
func (f *fixture) load(name string) {
	f.t.Helper()
	script, err := os.ReadFile("../../testscripts/migrations/testdata/" + name + ".sql")
	f.must(err)
	f.asAdmin(f.Origin, "CREATE FOREIGN DATA WRAPPER nothing", "CREATE SERVER elsewhere FOREIGN DATA WRAPPER nothing",
		"GRANT USAGE ON FOREIGN SERVER elsewhere TO app")
	f.onOrigin(string(script))
}

func (f *fixture) target() logical.Target {
	return logical.Target{
		Major: f.Cluster.Config.Major, Roles: []string{pg.Superuser, migrationtest.App},
		Declares: func(pg.RoleSetting) bool { return false },
		Create: func(name string, origin logical.Properties) string {
			return fmt.Sprintf("CREATE DATABASE %s OWNER app TEMPLATE template0 ENCODING '%s' LC_COLLATE '%s' LC_CTYPE '%s'",
				name, origin.Encoding, origin.LCCollate, origin.LCCtype)
		},
	}
}

func (f *fixture) inspect() logical.Findings {
	f.t.Helper()
	scratch := logical.Scratch{Dir: filepath.Join(f.Cluster.SocketDir(), "x"), Timeout: time.Hour}
	if f.Cluster.Config.Major >= 18 {
		scratch.Settings = map[string]string{"extension_control_path": f.Cluster.SQL(f.t, "SHOW extension_control_path")}
	}
	findings, err := f.m.Inspect(f.context(), f.target(), scratch)
	f.must(err)
	return findings
}

// wantLines checks that for each group of parts, one line has them all.
func wantLines(t *testing.T, lines []string, groups ...[]string) {
	t.Helper()
	for _, parts := range groups {
		hasAll := func(line string) bool {
			return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
		}
		if !slices.ContainsFunc(lines, hasAll) {
			t.Errorf("no line has %q:\n%s", parts, strings.Join(lines, "\n"))
		}
	}
}

// start copies the origin, and follows it.
func (f *fixture) start() {
	f.t.Helper()
	f.must(f.m.Copy(f.context(), f.target(), 2))
	f.follow()
}

// follow begins a new stage, and supervises it until replication works.
func (f *fixture) follow() {
	f.t.Helper()
	f.m.Serial++
	link := f.m.Link()
	defer link.Close()
	pgtest.WaitFor(f.t, "the subscriber to catch up", func() bool {
		status, err := link.Maintain(f.context())
		f.must(err)
		return status.Lag == 0
	})
}

// maintain runs one round of supervision, over new sessions.
func (f *fixture) maintain() (logical.Status, error) {
	link := f.m.Link()
	defer link.Close()
	return link.Maintain(f.context())
}

// compare returns the differences between the two sides.
func (f *fixture) compare() []string {
	f.t.Helper()
	result, err := f.m.Compare(f.context(), false)
	f.must(err)
	return result.Differences
}

func (f *fixture) wantEqual() {
	f.t.Helper()
	if differences := f.compare(); len(differences) > 0 {
		f.t.Fatalf("the sides differ: %q", differences)
	}
}

// drain runs the stage that gates the serving side.
func (f *fixture) drain() error {
	f.m.Serial++
	return f.m.Drain(f.context(), time.Minute, func(context.Context) {})
}

// open runs the stage that opens a side.
func (f *fixture) open(side logical.Side) {
	f.t.Helper()
	f.m.Serial++
	f.m.Serving = side
	f.must(f.m.Open(f.context(), nil))
}

func (f *fixture) cutOver(to logical.Side) {
	f.t.Helper()
	f.must(f.drain())
	f.open(to)
}

func (f *fixture) detach() {
	f.t.Helper()
	f.m.Serial++
	f.must(errors.Join(f.m.Detach(f.context())))
}

// keepWriting runs a statement in a loop, on whichever side admits the application, until stop is called. stop returns
// the number of acknowledged executions, and the errors of the others.
func (f *fixture) keepWriting(sql string) (stop func() (acknowledged int, failures []error)) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var writer sync.WaitGroup
	var count atomic.Int64
	var failures []error
	writeTo := func(n *pgtest.Node) {
		conn, err := migrationtest.LogIn(ctx, n)
		if err != nil {
			return
		}
		defer session.Close(conn)
		for clock.Sleep(ctx, time.Millisecond) {
			if err := conn.PgConn().Exec(context.Background(), sql).Close(); err != nil {
				failures = append(failures, err)
				return
			}
			count.Add(1)
		}
	}
	writer.Go(func() {
		for clock.Sleep(ctx, 20*time.Millisecond) {
			writeTo(f.Origin)
			writeTo(f.Cluster)
		}
	})
	stop = func() (int, []error) {
		cancel()
		writer.Wait()
		return int(count.Load()), failures
	}
	f.t.Cleanup(func() { stop() })
	pgtest.WaitFor(f.t, "the first write", func() bool { return count.Load() > 0 })
	return stop
}

// dropSlot drops the origin's slots whose names match a pattern.
func (f *fixture) dropSlot(pattern string) {
	f.t.Helper()
	f.asAdmin(f.Origin, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE '"+pattern+"'")
}

const createItems = `CREATE TABLE items (id serial PRIMARY KEY, name text, amount int NOT NULL DEFAULT 0);
	INSERT INTO items (name) SELECT 'item ' || n FROM generate_series(1, 100) n`

const addItem = "INSERT INTO items (name) VALUES ('new')"
