package compare

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// ramMigration is the contender of the migrations. Each of their rows measures its own baseline, on the same servers.
var ramMigration = &contender{
	name: "ram-migration", label: "PostgreSQL 17 to 18", color: 0,
	settings: "Each row starts a new cluster, and a plain server as the origin, on loopback addresses. All connections " +
		"between them use TLS. The servers have `shared_buffers = 256MB`, and none of the settings above. Automatic " +
		"failover is off.",
}

// The keys of the samples of migrations.
const (
	migrationMetric = "migration"
	baselineMetric  = "baseline"
	pgcopydbMetric  = "pgcopydb"
)

var cutoverSection = section{
	title: "Cutover of a migrated database",
	method: "Four clients each commit every 20 ms through a pooler of three nodes. The database has 1,000 sequences. " +
		"The pause is the longest interval between two commits of a client, and the median of five rounds of a cutover, " +
		"a switchover, and the way back.",
	contenders: []*contender{ramMigration},
	summary:    &metric{title: "Pause", unit: "s"},
	metrics:    []metric{{name: migrationMetric, title: "Cutover"}, {name: baselineMetric, title: "Switchover"}},
	rows:       []row{{"migration-cutover", "Cutover", onOwnServers(measureCutover)}},
}

var upgradeSection = section{
	title: "Major upgrade by a migration",
	method: "The same clients use a database with 5,000 tables, each with a primary key. One cluster of three nodes is " +
		"upgraded in place, and the database is migrated into another.",
	contenders: []*contender{ramMigration},
	summary:    &metric{title: "Pause", unit: "s"},
	metrics:    []metric{{name: migrationMetric, title: "Migration"}, {name: baselineMetric, title: "In place"}},
	rows:       []row{{"migration-upgrade", "Major upgrade", onOwnServers(measureUpgrade)}},
}

var copySection = section{
	title: "Copy of a migrated database",
	method: "Two tables with three indexes each, of 15 MB for each unit of `BACKUP_SCALE`, are copied into one node with " +
		"two jobs. The CPU time is that of both servers, of ramd, and of the programs that copy. ram's includes its plan, " +
		"but not its comparison.",
	contenders: []*contender{ramMigration},
	summary:    &metric{title: "CPU time", unit: "s"},
	metrics: []metric{
		{name: migrationMetric, title: "ram"},
		{name: baselineMetric, title: "Plain subscription"},
		{name: pgcopydbMetric, title: "pgcopydb"},
	},
	rows: []row{{"migration-copy", "Copy", onOwnServers(measureCopy)}},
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
func onOwnServers(measure func(t *testing.T, o Options) sample) func(*deployment) sample {
	return func(d *deployment) (measured sample) {
		d.setup.Versions = ""
		for _, major := range []int{17, 18} {
			d.noteVersion("PostgreSQL", filepath.Join(pgtest.BinDirOf(d.T(), major), "postgres"), "--version")
		}
		d.noteVersion("pgcopydb", "pgcopydb", "--version")
		d.setup.Data = fmt.Sprintf("`BACKUP_SCALE=%d`", d.options.BackupScale)
		d.T().(*testing.T).Run("servers", func(t *testing.T) { measured = measure(t, d.options) })
		return measured
	}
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

func newMigrationSetup(t *testing.T, base cluster.Spec) *migrationSetup {
	s := &migrationSetup{base: migrationSpec(t, base, 18)}
	s.Cluster = cluster.NewHealthy(t, s.base)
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

func measureCutover(t *testing.T, _ Options) sample {
	s := newMigrationSetup(t, cluster.WithPoolers)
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

func measureUpgrade(t *testing.T, _ Options) sample {
	createTables := repeat(5000, "CREATE TABLE t%s (id int PRIMARY KEY)")
	measured := sample{}
	t.Run("migration", func(t *testing.T) {
		s := newMigrationSetup(t, cluster.WithPoolers)
		s.origin.App("SET synchronous_commit = off", createTables)
		s.declare()
		clients := startPooledClients(t, s.Cluster)
		measured[migrationMetric] = clients.pause(t, func() { s.CtlOK("migration", "cutover", "shop", "--auto-approve") })
	})
	t.Run("in place", func(t *testing.T) {
		password := filepath.Join(t.TempDir(), "password")
		if err := os.WriteFile(password, []byte(cluster.AppPassword), 0o600); err != nil {
			t.Fatal(err)
		}
		base := cluster.WithPoolers
		base.Cluster += (&cluster.Origin{AppPasswordFile: password}).Blocks("")
		c := cluster.NewHealthy(t, migrationSpec(t, base, 17))
		c.ExecIn(c.Primary(), "shop", "SET ROLE app; SET synchronous_commit = off", workload.CreateLedger, createTables)
		clients := startPooledClients(t, c)
		measured[baselineMetric] = clients.pause(t, func() { c.Apply(migrationSpec(t, base, 18).String()) })
	})
	return measured
}

// copiedTable creates a table with three indexes, given its name and the number of rows.
const copiedTable = `CREATE TABLE %[1]s AS SELECT n::bigint AS id, md5(n::text) AS code, hashint4(n) AS customer,
	now() - n * interval '1s' AS at, repeat(md5(n::text), 4) AS remark FROM generate_series(1, %[2]d) n;
	ALTER TABLE %[1]s ADD PRIMARY KEY (id); CREATE INDEX ON %[1]s (code); CREATE INDEX ON %[1]s (customer, at)`

// rowsPerScale is the number of rows with which both tables of copiedTable together have 15 MB.
const rowsPerScale = 23000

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

// cpuTime returns the CPU time of both servers, and of the programs that the test has run.
func (s *migrationSetup) cpuTime() time.Duration {
	time.Sleep(500 * time.Millisecond) // NodeCPU omits a backend that has exited until it has been reaped
	var programs syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &programs) // its arguments are valid
	return s.NodeCPU("a") + s.NodeCPU(s.origin.Name) + time.Duration(programs.Utime.Nano()+programs.Stime.Nano())
}

func measureCopy(t *testing.T, o Options) sample {
	s := newMigrationSetup(t, cluster.OneNode)
	rows := rowsPerScale * o.BackupScale
	s.origin.App(fmt.Sprintf(copiedTable, "orders", rows), fmt.Sprintf(copiedTable, "returns", rows), "VACUUM FREEZE orders, returns")
	t.Log("the origin has", s.origin.Admin("SELECT pg_size_pretty(pg_database_size('shop'))"))
	s.origin.Admin("CHECKPOINT")
	measured := sample{}

	began := s.cpuTime()
	s.declare("--detach")
	s.awaitTrue("postgres", 200*time.Millisecond, "SELECT EXISTS (SELECT FROM pg_subscription)")
	measured[migrationMetric] = (s.cpuTime() - began).Seconds()
	s.declare() // waits for the rollout
	s.Apply(s.base.String())

	s.ExecIn("a", "postgres", "DROP DATABASE shop WITH (FORCE)", "CREATE DATABASE other", "CHECKPOINT")
	began = s.cpuTime()
	s.runPgcopydb("other")
	measured[pgcopydbMetric] = (s.cpuTime() - began).Seconds()

	s.ExecIn("a", "postgres", "DROP DATABASE other", "CREATE DATABASE other", "CHECKPOINT")
	s.ExecIn("a", "other", fmt.Sprintf(copiedTable, "orders", 0), fmt.Sprintf(copiedTable, "returns", 0))
	began = s.cpuTime()
	s.subscribe("other", "orders, returns")
	measured[baselineMetric] = (s.cpuTime() - began).Seconds()
	return measured
}

// runPgcopydb copies the origin into a database of node a.
func (s *migrationSetup) runPgcopydb(database string) {
	s.Exec("a", "ALTER DATABASE "+database+" OWNER TO app")
	cmd := exec.Command("pgcopydb", "clone", "--table-jobs=2", "--index-jobs=2", "--no-owner", "--no-acl", "--skip-extensions",
		"--skip-large-objects", "--dir", filepath.Join(s.T().TempDir(), "work"),
		"--source", "postgres://app@"+s.origin.Host()+"/shop", "--target", "postgres://app@"+s.Host("a")+"/"+database)
	cmd.Env = cluster.Environment("PGPASSWORD="+cluster.AppPassword, "PATH="+pgtest.BinDirOf(s.T(), 18)+":"+os.Getenv("PATH"))
	if output, err := cmd.CombinedOutput(); err != nil {
		s.T().Fatalf("pgcopydb: %v\n%s", err, output)
	}
}

func measureApply(t *testing.T, _ Options) sample {
	const backlog = 100_000
	const createTable = "CREATE TABLE events (id int PRIMARY KEY)"
	s := newMigrationSetup(t, cluster.ThreeNodes)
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
