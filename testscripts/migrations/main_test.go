package migrations

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

func TestMain(m *testing.M) { os.Exit(cluster.Main(m)) }

// scenario is a cluster of PostgreSQL 18, and an origin with the database shop.
type scenario struct {
	*cluster.Cluster
	origin *cluster.Origin
	base   cluster.Spec
	// contents are further lines of the database block.
	contents string
}

// newScenario starts the cluster without any database, and an origin of a major version with the tables of a ledger.
func newScenario(t *testing.T, base cluster.Spec, major int) *scenario {
	binDir := pgtest.BinDirOf(t, major)
	base = base.OnMajor(t, 18)
	base.Postgres += "hba = [\"hostssl all app 127.0.0.0/8 scram-sha-256\"]\n"
	// Workers restart sooner, and the way back needs no restart.
	base.Parameters += "wal_retrieve_retry_interval = \"500ms\"\nwal_level = \"logical\"\n"
	s := &scenario{Cluster: cluster.NewHealthy(t, base), base: base}
	s.origin = s.StartOrigin("origin", binDir, "wal_retrieve_retry_interval = 500ms", "log_statement = ddl")
	s.origin.App(workload.CreateLedger)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the origin's log:\n%s", cluster.Tail(s.origin.LogFile(), 40))
		}
	})
	return s
}

// with returns the spec in which the database has an origin block with the given attributes.
func (s *scenario) with(attributes ...string) string {
	return s.withBlock(s.origin.Block(attributes...))
}

// withBlock is like with for a whole block, which may be empty.
func (s *scenario) withBlock(block string) string {
	base := s.base
	base.Cluster += s.origin.Blocks(s.contents + block)
	return base.String()
}

// migrationStatus is the part of the output of ramctrl migration status that the tests read.
type migrationStatus struct {
	Stage            state.MigrationStage
	Serving          spec.Side
	Comparison       state.MigrationComparison
	Reported         bool
	Activity         string
	Stopped, Problem string
	Operation        uint64
	SchemaChanges    []string      `json:"schema_changes"`
	Lag              time.Duration `json:"lag_ns"`
}

// awaitMigration waits until the only migration satisfies a condition.
func (s *scenario) awaitMigration(description string, condition func(migrationStatus) bool) (last migrationStatus) {
	s.T().Helper()
	defer func() {
		if s.T().Failed() {
			s.T().Logf("the migration: %+v", last)
		}
	}()
	s.Until(description, func() bool {
		var out struct{ Migrations []migrationStatus }
		result := s.Ctl("migration", "status", "-o", "json")
		if json.Unmarshal([]byte(result.Stdout), &out) != nil || len(out.Migrations) != 1 {
			return false
		}
		last = out.Migrations[0]
		return condition(last)
	})
	return last
}

// awaitFollowing waits until the migration replicates from a side, without a problem or a cutover.
func (s *scenario) awaitFollowing(serving spec.Side) migrationStatus {
	s.T().Helper()
	return s.awaitMigration("the migration follows the "+string(serving), func(m migrationStatus) bool {
		return m.Stage == state.MigrationFollow && m.Serving == serving && m.Reported && m.Problem == "" && m.Operation == 0
	})
}

func (s *scenario) awaitStopped(reason string) {
	s.T().Helper()
	m := s.awaitMigration("the migration has stopped", func(m migrationStatus) bool { return m.Stage == state.MigrationDetached })
	cluster.CheckContains(s.T(), m.Stopped, reason)
}

func (s *scenario) cutOver(flags ...string) cluster.Result {
	return s.Ctl(append([]string{"migration", "cutover", "shop", "--auto-approve"}, flags...)...)
}

func (s *scenario) mustCutOver(flags ...string) {
	s.T().Helper()
	if result := s.cutOver(flags...); result.Code != 0 {
		s.T().Fatalf("cutover: %s\n%s", result, s.Dump())
	}
}

func (s *scenario) checkFailure(result cluster.Result, parts ...string) {
	s.T().Helper()
	if result.Code != 1 {
		s.T().Fatalf("the command has not failed with %q: %s", parts, result)
	}
	// Long lines may be wrapped.
	cluster.CheckContains(s.T(), strings.Join(strings.Fields(result.Stdout+result.Stderr), " "), parts...)
}

// checkOnlyOpen checks that the application can log in to one side, and is rejected by the other.
func (s *scenario) checkOnlyOpen(open spec.Side) {
	s.T().Helper()
	for side, host := range map[spec.Side]string{spec.SideOrigin: s.origin.Host(), spec.SideCluster: s.Host(s.Primary())} {
		conn, err := cluster.ConnectShop(s.T().Context(), host, 5432)
		if err == nil {
			conn.Close(s.T().Context())
		}
		isGated := err != nil && strings.Contains(err.Error(), "permission denied for database")
		if side == open && err != nil || side != open && !isGated {
			s.T().Fatalf("only the %s should be open; the login to the %s returns: %v", open, side, err)
		}
	}
}

// checkLedger checks the rows on the side that serves.
func (s *scenario) checkLedger(l *workload.Ledger, serving spec.Side) {
	s.T().Helper()
	l.AwaitWrites(s.T())
	host := s.origin.Host()
	if serving == spec.SideCluster {
		host = s.Host(s.Primary())
	}
	conn := s.connectApp(host)
	defer conn.Close(s.T().Context())
	l.Check(s.T(), conn)
}

func (s *scenario) connectApp(host string) *pgx.Conn {
	s.T().Helper()
	conn, err := cluster.ConnectShop(s.T().Context(), host, 5432)
	if err != nil {
		s.T().Fatal(err)
	}
	return conn
}

func (s *scenario) exec(conn *pgx.Conn, sql string) {
	s.T().Helper()
	if _, err := conn.Exec(s.T().Context(), sql); err != nil {
		s.T().Fatalf("%s: %v", sql, err)
	}
}

// inCopy runs statements as a superuser in the cluster's database. Their session ends, because it would prevent the way
// back.
func (s *scenario) inCopy(statements ...string) {
	s.T().Helper()
	conn := s.ConnectTo(s.Primary(), "shop")
	defer conn.Close(s.T().Context())
	for _, sql := range statements {
		s.exec(conn, sql)
	}
}

// contentsQuery describes the rows of all tables and the state of all sequences. It shares nothing with ram's comparison.
const contentsQuery = `SELECT string_agg(format('%s %s', c.oid::regclass, query_to_xml(CASE relkind
		WHEN 'S' THEN format('SELECT last_value, is_called FROM %s', c.oid::regclass)
		ELSE format('SELECT count(*), md5(string_agg(t::text, %L ORDER BY t::text COLLATE "C")) FROM ONLY %s t', ';', c.oid::regclass)
	END, true, true, '')), '' ORDER BY c.oid::regclass::text COLLATE "C")
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind IN ('r', 'S') AND nspname !~ '^(pg_|information_schema|ram_)'`

const fixedFormats = `SET DateStyle = ISO; SET IntervalStyle = postgres; SET extra_float_digits = 1; SET TimeZone = UTC;
	SET lc_monetary = 'C'; SET search_path = pg_catalog`

// checkEqualContents checks that both sides have the same rows and sequence values. Neither may have been written to since
// a cutover.
func (s *scenario) checkEqualContents() {
	s.T().Helper()
	conn := s.ConnectTo(s.Primary(), "shop")
	defer conn.Close(s.T().Context())
	s.exec(conn, fixedFormats)
	var copied string
	if err := conn.QueryRow(s.T().Context(), contentsQuery).Scan(&copied); err != nil {
		s.T().Fatal(err)
	}
	if diff := cmp.Diff(s.origin.Admin(fixedFormats, contentsQuery), strings.TrimSpace(copied)); diff != "" {
		s.T().Errorf("the contents differ (-origin +cluster):\n%s", diff)
	}
}

// awaitFootprint waits until the origin has exactly the given objects and privileges.
func (s *scenario) awaitFootprint(want string) {
	s.T().Helper()
	testenv.Await(s.T(), func() error {
		if diff := cmp.Diff(strings.Split(want, "\n"), strings.Split(s.origin.Footprint(), "\n")); diff != "" {
			return errors.New("the origin differs (-want +got):\n" + diff)
		}
		return nil
	})
}

// checkClusterIsClean checks that the cluster has none of the objects of a migration.
func (s *scenario) checkClusterIsClean() {
	s.T().Helper()
	s.CheckValue(`SELECT coalesce(string_agg(name, ' '), '') FROM (SELECT rolname::text FROM pg_roles
		UNION ALL SELECT datname FROM pg_database UNION ALL SELECT subname FROM pg_subscription
		UNION ALL SELECT slot_name FROM pg_replication_slots) n(name) WHERE name ~ '^ram_?migration|^rds'`, "")
}

func readSQL(t *testing.T, name string) string {
	text, err := os.ReadFile(fmt.Sprintf("testdata/%s.sql", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
