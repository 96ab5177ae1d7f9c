package migration

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/migrationtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/agent/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// plainServer is a Server that no agent manages.
type plainServer struct{ node *pgtest.Node }

func (s plainServer) Opened() *instance.Instance { return s.node.Instance }
func (s plainServer) Address() state.Server      { return state.Server{Port: s.node.Config.Port} }
func (s plainServer) WALDir() string             { return filepath.Join(s.node.DataDir(), "pg_wal") }

// fixture runs the Migrator of the primary, node a. The test takes the place of the leader.
type fixture struct {
	*migrationtest.Servers
	t        *testing.T
	record   atomic.Pointer[state.Record]
	migrator *Migrator
	// holds counts the calls of Config.HoldClients.
	holds atomic.Int32
}

// newFixture creates a database with one table on the origin. Its migration has no stage yet.
func newFixture(t *testing.T, s *migrationtest.Servers) *fixture {
	s.CreateDatabase(t)
	migrationtest.AsApp(t, s.Origin, "CREATE TABLE items (id serial PRIMARY KEY)", "INSERT INTO items DEFAULT VALUES")
	origin := spec.Origin{
		Host: s.Origin.Config.Host, Port: s.Origin.Config.Port, Database: migrationtest.Database, User: migrationtest.User,
		CAFile: s.CAFile,
	}
	node := spec.NewNode("a", 1)
	node.Host = s.Cluster.Config.Host
	node.Ports.Postgres = s.Cluster.Config.Port
	c := spec.NewCluster("test")
	c.Postgres.Version = s.Cluster.Config.Major
	c.Nodes = []spec.Node{node}
	c.Roles = []spec.Role{{Name: migrationtest.App, Login: true}}
	c.Databases = []spec.Database{{Name: migrationtest.Database, Owner: migrationtest.App, Origin: &origin}}

	f := &fixture{Servers: s, t: t}
	f.record.Store(&state.Record{
		Spec: c, Primary: "a", Term: 1, Secrets: state.Secrets{Superuser: pgtest.Password},
		Migrations: []state.Migration{{Database: migrationtest.Database, ID: "0000abcd", Origin: origin, Serving: spec.SideOrigin}},
	})
	f.migrator = f.startMigrator()
	return f
}

// startMigrator runs a Migrator until the test ends.
func (f *fixture) startMigrator() *Migrator {
	latest := new(local.Latest)
	latest.SetAssignment(state.Assignment{Term: 1, Duty: state.Duty{Kind: state.DutyPrimary}})
	latest.SetObservation(nodeplan.HostState{
		Server: pg.Server{State: pg.ServerRunning, PID: 1, Settings: map[string]string{"wal_level": "logical"}},
	})
	env := local.Environment{Node: "a", Log: zerolog.Nop(), Repositories: repositories.New(f.record.Load, f.t.TempDir())}
	migrator := New(env, Config{
		Server: plainServer{f.Cluster}, Latest: latest,
		Password:      func(spec.Role) (string, error) { return migrationtest.Password, nil },
		RecordChanged: func() <-chan struct{} { return nil }, // Run also polls
		ReportNow:     func() {},
		HoldClients:   func(context.Context, state.Migration, []string) { f.holds.Add(1) },
	})
	var running sync.WaitGroup
	running.Go(func() { _ = migrator.Run(f.t.Context()) })
	f.t.Cleanup(running.Wait)
	return migrator
}

// change commits a change of the cluster state.
func (f *fixture) change(change func(*state.Record, *state.Migration)) {
	next := *f.record.Load()
	m := next.Migrations[0]
	change(&next, &m)
	next.Migrations = []state.Migration{m}
	f.record.Store(&next)
}

func (f *fixture) enter(stage state.MigrationStage, serving spec.Side) {
	f.change(func(_ *state.Record, m *state.Migration) {
		m.Stage = stage
		m.Serving = serving
		m.Serial++
	})
}

// await waits until the report of the current stage satisfies a condition.
func (f *fixture) await(condition func(state.MigrationReport) bool) (last state.MigrationReport) {
	f.t.Helper()
	testenv.Await(f.t, func() error {
		var report state.Report
		f.migrator.AddToReport(&report)
		for _, last = range report.Migrations {
			if last.Serial == f.record.Load().Migrations[0].Serial && condition(last) {
				return nil
			}
		}
		return fmt.Errorf("the reports are %+v", report.Migrations)
	})
	return last
}

// wantResult waits for the result of the current stage, and checks it and a part of its reason.
func (f *fixture) wantResult(want state.MigrationResult, reason string) state.MigrationReport {
	f.t.Helper()
	report := f.await(func(r state.MigrationReport) bool { return r.Result != "" })
	if report.Result != want || !strings.Contains(report.Reason, reason) {
		f.t.Fatalf("the report is %+v, want %s because of %q", report, want, reason)
	}
	return report
}

// complete runs a stage that must succeed.
func (f *fixture) complete(stage state.MigrationStage, serving spec.Side) state.MigrationReport {
	f.t.Helper()
	f.enter(stage, serving)
	return f.wantResult(state.MigrationDone, "")
}

func (f *fixture) awaitFootprint(want string) {
	f.t.Helper()
	pgtest.WaitFor(f.t, "the origin to be released", func() bool { return f.Footprint(f.t) == want })
}

func TestWorker(t *testing.T) {
	servers := migrationtest.Start(t, 17, 18)
	for _, c := range []struct {
		name string
		run  func(*testing.T, *fixture)
	}{
		{"each stage reports its result", testStages},
		{"a copy waits until the origin can be copied", testBlockedCopy},
		{"a copy that keeps failing is given up", testFailingCopy},
		{"a copy that waits for its slot limits the origin's WAL", testWALDuringCopy},
		{"broken replication is detached without the leader", testBrokenReplication},
		{"another node opens the origin", testAnotherNodeOpens},
	} {
		t.Run(c.name, func(t *testing.T) { c.run(t, newFixture(t, servers)) })
	}
}

func testStages(t *testing.T, f *fixture) {
	f.complete(state.MigrationCopy, spec.SideOrigin)
	migrationtest.AsApp(t, f.Origin, "INSERT INTO items DEFAULT VALUES")
	comparison := f.complete(state.MigrationCompare, spec.SideOrigin).Comparison
	if comparison.Tables != 1 || comparison.Rows != 2 || len(comparison.Differences) > 0 {
		t.Errorf("the comparison is %+v", comparison)
	}

	superuser := migrationtest.Connect(t, f.Origin, migrationtest.Database)
	f.enter(state.MigrationGate, spec.SideOrigin)
	f.wantResult(state.MigrationFailed, "no gate stops a session of superuser")
	superuser.Close(t.Context())
	f.complete(state.MigrationOpen, spec.SideOrigin)

	f.complete(state.MigrationGate, spec.SideOrigin)
	f.CheckOpen(t, nil)
	if holds := f.holds.Load(); holds != 1 {
		t.Errorf("the clients were held %d times, want only for the cutover that could succeed", holds)
	}
	f.complete(state.MigrationOpen, spec.SideCluster)
	if leftovers := f.complete(state.MigrationRemove, spec.SideCluster).Leftovers; len(leftovers) > 0 {
		t.Errorf("the removal has left %q", leftovers)
	}
	f.CheckOpen(t, f.Cluster)
	f.CheckEqual(t)
}

func testBlockedCopy(t *testing.T, f *fixture) {
	migrationtest.AsApp(t, f.Origin, "CREATE TABLE keyless (n int)")
	f.enter(state.MigrationCopy, spec.SideOrigin)
	f.await(func(r state.MigrationReport) bool { return strings.Contains(r.Problem, "public.keyless") })
	migrationtest.AsApp(t, f.Origin, "ALTER TABLE keyless REPLICA IDENTITY FULL")
	f.wantResult(state.MigrationDone, "")
}

func testFailingCopy(t *testing.T, f *fixture) {
	migrationtest.AsApp(t, f.Origin, `CREATE TABLE settings (id int PRIMARY KEY
		CONSTRAINT only_here CHECK (current_setting('server_version_num')::int < 180000))`, "INSERT INTO settings VALUES (1)")
	untouched := f.Footprint(t)
	f.enter(state.MigrationCopy, spec.SideOrigin)
	f.wantResult(state.MigrationBroken, "only_here")
	f.awaitFootprint(untouched)
}

func testWALDuringCopy(t *testing.T, f *fixture) {
	untouched := f.Footprint(t)
	setLimit := func(limit pg.Bytes) {
		f.change(func(_ *state.Record, m *state.Migration) { m.Origin.MaxRetainedWAL = limit })
	}
	migrationtest.Run(t, migrationtest.Connect(t, f.Origin, ""), "BEGIN; SELECT txid_current()")
	setLimit(4 * pg.MB)
	f.enter(state.MigrationCopy, spec.SideOrigin)
	pgtest.WaitFor(t, "the slot", func() bool {
		return migrationtest.Exec(t, f.Origin, "", "SELECT restart_lsn FROM pg_replication_slots") != ""
	})
	setLimit(16 * pg.MB)
	migrationtest.WriteWAL(t, f.Origin, 8*pg.MB)
	if report := f.await(func(r state.MigrationReport) bool { return r.RetainedWAL >= 8*pg.MB }); report.Result != "" {
		t.Fatalf("the raised limit is ignored: %+v", report)
	}
	migrationtest.WriteWAL(t, f.Origin, 9*pg.MB)
	f.wantResult(state.MigrationBroken, "exceeds max_retained_wal")
	f.awaitFootprint(untouched)
}

func testBrokenReplication(t *testing.T, f *fixture) {
	untouched := f.Footprint(t)
	f.complete(state.MigrationCopy, spec.SideOrigin)
	f.enter(state.MigrationFollow, spec.SideOrigin)
	f.await(func(r state.MigrationReport) bool { return r.RetainedWAL > 0 })
	migrationtest.AsApp(t, f.Origin, "ALTER TABLE items DROP CONSTRAINT items_pkey")
	f.wantResult(state.MigrationBroken, "has no replica identity")
	f.awaitFootprint(untouched)
}

func testAnotherNodeOpens(t *testing.T, f *fixture) {
	f.complete(state.MigrationCopy, spec.SideOrigin)
	f.complete(state.MigrationGate, spec.SideOrigin)
	f.change(func(rec *state.Record, _ *state.Migration) { rec.Primary = "lost" })
	f.enter(state.MigrationOpen, spec.SideOrigin)
	pgtest.WaitFor(t, "the origin to open", func() bool {
		return migrationtest.Exec(t, f.Origin, "", "SELECT has_database_privilege('app', 'shop', 'CONNECT')") == "t"
	})
	f.CheckOpen(t, f.Origin)
}
