package compare

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// The contenders of the migrations. Each of their rows starts its own servers.
var (
	ramMigration = &contender{
		name: "ram-migration", label: "PostgreSQL 17 to 18", color: 0,
		settings: "Each row starts a new cluster, and a plain server as the origin, on loopback addresses. All connections " +
			"between them use TLS. The servers have `shared_buffers = 256MB`, and none of the settings above. Automatic " +
			"failover is off.",
	}
	earlierMigration = &contender{
		name: "earlier-migration", label: "Earlier ram, 17 to 18", color: 4, earlier: true,
		settings: "The same with the build in `EARLIER`.",
	}
)

// The keys of the samples of migrations.
const (
	migrationMetric = "migration"
	baselineMetric  = "baseline"
)

var cutoverSection = section{
	title: "Cutover of a migrated database",
	method: "Four clients each commit every 20 ms through a pooler of three nodes. The database has 1,000 sequences. " +
		"The pause is the longest interval between two commits of a client, and the median of five rounds of a cutover, " +
		"a switchover, and the way back.",
	contenders: []*contender{ramMigration, earlierMigration},
	summary:    &metric{title: "Pause", unit: "s"},
	metrics:    []metric{{name: migrationMetric, title: "Cutover"}, {name: baselineMetric, title: "Switchover"}},
	rows:       []row{{"migration-cutover", "Cutover", onOwnServers(measureCutover)}},
}

var upgradeSection = section{
	title: "Major upgrade",
	method: "The same clients use a database with 1,000 tables, each with a primary key. One cluster of three nodes is " +
		"upgraded in place, and the database is migrated into another.",
	contenders: []*contender{ramMigration, earlierMigration},
	metrics:    []metric{{name: outageMetric, title: "Pause", unit: "s"}},
	rows: []row{
		{"migration-upgrade", "Migration", onOwnServers(measureUpgradeByMigration)},
		{"migration-in-place", "In place", onOwnServers(measureUpgradeInPlace)},
	},
}

var applySection = section{
	title: "Changes of a migrated database",
	method: "A cluster of three nodes works off a backlog of 100,000 transactions that each insert one row. The rate is " +
		"the median of three rounds. A failover can lose rows of the default subscription.",
	contenders: []*contender{ramMigration},
	summary:    &metric{title: "Transactions per second", unit: "tps"},
	metrics:    []metric{{name: migrationMetric, title: "ram"}, {name: baselineMetric, title: "Default subscription"}},
	rows:       []row{{"migration-apply", "Apply", onOwnServers(measureApply)}},
}

// onOwnServers runs a measurement in a subtest, whose servers end with it.
func onOwnServers(measure func(*testing.T, *deployment) sample) func(*deployment) sample {
	return func(d *deployment) (measured sample) {
		d.setup.Versions = ""
		d.setup.Data = "see the method"
		for _, major := range []int{17, 18} {
			d.noteVersion("PostgreSQL", filepath.Join(pgtest.BinDirOf(d.T(), major), "postgres"), "--version")
		}
		d.T().(*testing.T).Run("servers", func(t *testing.T) { measured = measure(t, d) })
		return measured
	}
}

// startOwnCluster is like cluster.NewHealthy, with the contender's programs.
func (d *deployment) startOwnCluster(t *testing.T, s cluster.Spec) *cluster.Cluster {
	c := cluster.New(t, s.String())
	if d.contender.earlier {
		c.UsePrograms(d.options.Earlier)
	}
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	return c
}

// migrationSetup is a cluster with an origin.
type migrationSetup struct {
	*cluster.Cluster
	base   cluster.Spec
	origin *cluster.Origin
}

func migrationSpec(t *testing.T, base cluster.Spec, major int) cluster.Spec {
	base = base.OnMajor(t, major)
	base.FullSize = true
	base.Postgres += "hba = [\"hostssl all app 127.0.0.0/8 scram-sha-256\"]\n"
	base.Parameters += "shared_buffers = \"256MB\"\nwal_level = \"logical\"\n"
	return base
}

func newMigrationSetup(t *testing.T, d *deployment, base cluster.Spec) *migrationSetup {
	s := &migrationSetup{base: migrationSpec(t, base, 18)}
	s.Cluster = d.startOwnCluster(t, s.base)
	s.origin = s.StartOrigin("origin", pgtest.BinDirOf(t, 17), "shared_buffers = 256MB")
	s.origin.App(workload.CreateLedger)
	return s
}

// declare applies the spec with the origin block.
func (s *migrationSetup) declare(flags ...string) {
	migrated := s.base
	migrated.Cluster += s.origin.Blocks(s.origin.Block())
	s.Apply(migrated.String(), flags...)
}

// repeat returns a statement that executes a format with the numbers from 1 to count, each in its own transaction.
func repeat(count int, format string) string {
	return fmt.Sprintf("DO $$ BEGIN FOR n IN 1..%d LOOP EXECUTE format('%s', n); COMMIT; END LOOP; END $$", count, format)
}

// pooledClients are applications that commit through a pooler.
type pooledClients []*workload.Ledger

func startPooledClients(t *testing.T, c *cluster.Cluster) (clients pooledClients) {
	for range 4 {
		clients = append(clients, workload.StartLedger(t, workload.Address{Host: c.Host("c"), Port: 6432}))
	}
	return clients
}

// pause returns the longest pause of a client during an action, in seconds.
func (clients pooledClients) pause(t *testing.T, action func()) float64 {
	for _, client := range clients {
		client.AwaitWrites(t)
		client.TakeFailures()
	}
	action()
	var longest time.Duration
	for _, client := range clients {
		client.AwaitWrites(t)
		_, pause := client.TakeFailures()
		longest = max(longest, pause)
	}
	return longest.Seconds()
}

func medianOf(values []float64) float64 { return median(slices.Sorted(slices.Values(values))) }

func measureCutover(t *testing.T, d *deployment) sample {
	s := newMigrationSetup(t, d, cluster.WithPoolers)
	s.origin.App("SET synchronous_commit = off", repeat(1000, "CREATE SEQUENCE s%1$s; SELECT nextval(''s%1$s'')"))
	s.declare()
	clients := startPooledClients(t, s.Cluster)
	var cutovers, switchovers []float64
	for range 5 {
		cutovers = append(cutovers, clients.pause(t, func() { s.CtlOK("migration", "cutover", "shop", "--auto-approve") }))
		switchovers = append(switchovers, clients.pause(t, func() { s.CtlOK("switchover", "--auto-approve") }))
		s.AwaitConverged()
		s.CtlOK("migration", "cutover", "shop", "--auto-approve", "--to", "origin")
	}
	t.Log("cutovers", cutovers, "switchovers", switchovers)
	return sample{migrationMetric: medianOf(cutovers), baselineMetric: medianOf(switchovers)}
}

// createManyTables creates the tables of the upgrades.
func createManyTables() string { return repeat(1000, "CREATE TABLE t%s (id int PRIMARY KEY)") }

func measureUpgradeByMigration(t *testing.T, d *deployment) sample {
	s := newMigrationSetup(t, d, cluster.WithPoolers)
	s.origin.App("SET synchronous_commit = off", createManyTables())
	s.declare()
	clients := startPooledClients(t, s.Cluster)
	return sample{outageMetric: clients.pause(t, func() { s.CtlOK("migration", "cutover", "shop", "--auto-approve") })}
}

func measureUpgradeInPlace(t *testing.T, d *deployment) sample {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte(cluster.AppPassword), 0o600); err != nil {
		t.Fatal(err)
	}
	base := cluster.WithPoolers
	base.Cluster += (&cluster.Origin{AppPasswordFile: password}).Blocks("")
	c := d.startOwnCluster(t, migrationSpec(t, base, 17))
	c.ExecIn(c.Primary(), "shop", "SET ROLE app; SET synchronous_commit = off", workload.CreateLedger, createManyTables())
	clients := startPooledClients(t, c)
	return sample{outageMetric: clients.pause(t, func() { c.Apply(migrationSpec(t, base, 18).String()) })}
}

// originConninfo returns the connection string of migrator, with its password.
func (s *migrationSetup) originConninfo() string {
	return pg.Conninfo{"host": s.origin.Host(), "dbname": "shop", "user": "migrator", "password": cluster.MigratorPassword}.String()
}

// subscribe subscribes a database of the cluster to some tables of the origin, with the default options.
func (s *migrationSetup) subscribe(database, tables string) {
	s.origin.App("CREATE PUBLICATION plain FOR TABLE " + tables)
	s.ExecIn(s.Primary(), database, "CREATE SUBSCRIPTION plain CONNECTION $$"+s.originConninfo()+"$$ PUBLICATION plain")
	s.awaitTrue(database, time.Second, "SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel")
}

// awaitTrue repeats a query in one session on the primary.
func (s *migrationSetup) awaitTrue(database string, interval time.Duration, query string) {
	conn := s.ConnectTo(s.Primary(), database)
	defer conn.Close(s.T().Context())
	for deadline := time.Now().Add(time.Hour); time.Now().Before(deadline); time.Sleep(interval) {
		var isTrue bool
		if err := conn.QueryRow(s.T().Context(), query).Scan(&isTrue); err != nil {
			s.T().Fatal(err)
		}
		if isTrue {
			return
		}
	}
	s.T().Fatalf("timed out: %s", query)
}

func measureApply(t *testing.T, d *deployment) sample {
	const backlog = 100_000
	const createTable = "CREATE TABLE events (id int PRIMARY KEY)"
	s := newMigrationSetup(t, d, cluster.ThreeNodes)
	s.origin.App(createTable)
	s.declare()
	s.Exec(s.Primary(), "CREATE DATABASE other")
	s.ExecIn(s.Primary(), "other", createTable)
	s.subscribe("other", "events")

	rates := map[string][]float64{}
	databases := []string{"shop", "other"}
	for round := range 3 {
		// Each worker waits for a lock until its turn.
		release := map[string]func(){}
		for _, database := range databases {
			conn := s.ConnectTo(s.Primary(), database)
			if _, err := conn.Exec(t.Context(), "BEGIN; LOCK public.events"); err != nil {
				t.Fatal(err)
			}
			release[database] = func() { conn.Close(t.Context()) }
		}
		s.origin.App("SET synchronous_commit = off",
			repeat(backlog, fmt.Sprintf("INSERT INTO events VALUES (%d + %%s)", round*backlog)))
		for _, database := range databases {
			began := time.Now()
			release[database]()
			s.awaitTrue(database, 20*time.Millisecond, fmt.Sprintf("SELECT EXISTS (SELECT FROM public.events WHERE id = %d)", (round+1)*backlog))
			rates[database] = append(rates[database], backlog/time.Since(began).Seconds())
		}
		slices.Reverse(databases)
	}
	t.Log(rates)
	return sample{migrationMetric: medianOf(rates["shop"]), baselineMetric: medianOf(rates["other"])}
}
