package compare

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/cluster"
)

// The keys of the samples of a copy.
const (
	copyMetric, copyCPUMetric         = "copy_s", "copy_cpu_s"
	pgcopydbMetric, pgcopydbCPUMetric = "pgcopydb_s", "pgcopydb_cpu_s"
	repeatedMetric, repeatedCPUMetric = "repeated_s", "repeated_cpu_s"
	comparisonMetric, writeMetric     = "comparison_s", "longest_write_s"
)

var copySection = section{
	title: "Copy and comparison of a migrated database",
	method: "The origin has two tables with rows of 500 bytes and two indexes each. One has nine tenths of the data, and " +
		"gets 60 transactions per second. Each inserts, updates and deletes a row, and stays open for 200 ms. " +
		"Both tools copy into one node with two jobs, and pgcopydb splits the large table. ram's time includes its plan, " +
		"and pgcopydb's its `VACUUM ANALYZE`. The CPU time is that of both servers, of ramd, and of the programs that " +
		"copy.\n\nIn a second copy, ramd is killed when 80 % of the rows have arrived. The repeated work is the time from " +
		"there to the end, less that of the first copy. The result is then compared under the same load. The longest " +
		"write is that of a statement during the comparison, without its commit.",
	contenders: []*contender{ramMigration},
	summary:    &metric{title: "Time", unit: "s"},
	metrics: []metric{
		{name: copyMetric, title: "Copy by ram"},
		{name: pgcopydbMetric, title: "Copy by pgcopydb"},
		{name: repeatedMetric, title: "Repeated after a kill"},
		{name: copyCPUMetric, title: "Copy by ram, CPU time"},
		{name: pgcopydbCPUMetric, title: "Copy by pgcopydb, CPU time"},
		{name: repeatedCPUMetric, title: "Repeated after a kill, CPU time"},
		{name: comparisonMetric, title: "Comparison"},
		{name: writeMetric, title: "Longest write during the comparison"},
	},
	rows: []row{{"migration-copy", "Copy", onOwnServers(measureCopy)}},
}

// copiedTable creates a table with two indexes, given its name and the number of rows.
const copiedTable = `CREATE TABLE %[1]s AS SELECT n::bigint AS id, hashint4(n) AS customer, 0 AS changes,
	now() - n * interval '1s' AS at, repeat(md5(n::text), 14) AS remark FROM (SELECT generate_series(1, %[2]d) n) numbers;
	ALTER TABLE %[1]s ADD PRIMARY KEY (id); CREATE INDEX ON %[1]s (customer, at)`

// rowsPerMB is the number of rows of copiedTable in a megabyte, with the indexes.
const rowsPerMB = 1856

// copyTimeout limits each wait of measureCopy.
const copyTimeout = 6 * time.Hour

func measureCopy(t *testing.T, d *deployment) sample {
	d.noteVersion("pgcopydb", "pgcopydb", "--version")
	d.setup.Data = fmt.Sprintf("`ORIGIN_MB=%d`", d.options.OriginMB)
	s := newMigrationSetup(t, d, cluster.OneNode)
	s.SetTimeout(copyTimeout)
	rows := rowsPerMB * d.options.OriginMB / 10
	s.origin.App(fmt.Sprintf(copiedTable, "orders", 9*rows), fmt.Sprintf(copiedTable, "returns", rows),
		"VACUUM (FREEZE, ANALYZE) orders, returns")
	t.Log("the origin has", s.origin.Admin("CHECKPOINT", "SELECT pg_size_pretty(pg_database_size('shop'))"))
	load := startSlowWriters(t, s.origin, 9*rows)

	began := s.usage()
	s.copyMostRows()
	mostlyCopied := s.usage()
	s.awaitCopy()
	copied := s.usage()
	s.Apply(s.base.String())
	s.ExecIn("a", "postgres", "DROP DATABASE shop WITH (FORCE)", "CREATE DATABASE other OWNER app", "CHECKPOINT")

	peer := s.usage()
	s.runPgcopydb("other", d.options.OriginMB)
	peer = s.usage().since(peer)
	s.ExecIn("a", "postgres", "DROP DATABASE other", "CHECKPOINT")

	s.copyMostRows()
	s.Kill9("a")
	killed := s.usage()
	s.Start("a")
	s.awaitCopy()
	resumed := s.usage()
	repeated := resumed.since(killed).since(copied.since(mostlyCopied))

	load.takeLongest()
	s.Until("the comparison has ended", func() bool { return !s.migration().Comparison.At.IsZero() })
	measured := sample{
		copyMetric: copied.since(began).elapsed.Seconds(), copyCPUMetric: copied.since(began).cpu.Seconds(),
		pgcopydbMetric: peer.elapsed.Seconds(), pgcopydbCPUMetric: peer.cpu.Seconds(),
		repeatedMetric: repeated.elapsed.Seconds(), repeatedCPUMetric: repeated.cpu.Seconds(),
		comparisonMetric: s.usage().since(resumed).elapsed.Seconds(), writeMetric: load.takeLongest().Seconds(),
	}
	if comparison := s.migration().Comparison; !comparison.Passed() {
		t.Fatalf("the comparison has not passed: %+v", comparison)
	}
	load.stop()
	s.checkOrders()
	return measured
}

// usage has the time since an arbitrary start, and the CPU time of both servers and of the programs that the test has run.
type usage struct{ elapsed, cpu time.Duration }

func (u usage) since(earlier usage) usage {
	return usage{u.elapsed - earlier.elapsed, u.cpu - earlier.cpu}
}

func (s *migrationSetup) usage() usage {
	var programs syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &programs) // its arguments are valid
	return usage{
		elapsed: time.Duration(time.Now().UnixNano()),
		cpu:     s.NodeCPU("a") + s.NodeCPU(s.origin.Name) + time.Duration(programs.Utime.Nano()+programs.Stime.Nano()),
	}
}

// copyMostRows begins a migration, and returns when 80 % of the rows have arrived.
func (s *migrationSetup) copyMostRows() {
	size := s.origin.Admin("SELECT pg_table_size('orders') + pg_table_size('returns')")
	s.declare("--detach")
	empty := s.Query("a", "SELECT pg_database_size('template0')::text")[0]
	s.awaitTrue("postgres", 250*time.Millisecond,
		fmt.Sprintf("SELECT pg_database_size(max(oid)) >= %s + 0.8 * %s FROM pg_database", empty, size))
}

// awaitCopy waits until the indexes are built, and the subscription exists.
func (s *migrationSetup) awaitCopy() {
	s.Until("the copy has ended", func() bool {
		stage := s.migration().Stage
		return stage != "" && stage != state.MigrationCopy
	})
}

// migrationStatus is a part of the API's description of a migration.
type migrationStatus struct {
	Stage      state.MigrationStage
	Comparison state.MigrationComparison
}

// migration returns the zero value if ramd does not respond, or has no migration.
func (s *migrationSetup) migration() migrationStatus {
	var migrations []migrationStatus
	if err := s.Get("a", "/migrations", &migrations); err != nil || len(migrations) == 0 {
		return migrationStatus{}
	}
	return migrations[0]
}

// checkOrders waits until the cluster has the origin's orders. It does not rely on ram's comparison.
func (s *migrationSetup) checkOrders() {
	const summary = "SELECT ROW(count(*), sum(hashint8(id + changes)))::text FROM public.orders"
	want := s.origin.Admin(summary)
	s.origin.App("INSERT INTO balance VALUES (2, 0)")
	s.awaitTrue("shop", 100*time.Millisecond, "SELECT count(*) = 2 FROM public.balance")
	conn := s.ConnectTo("a", "shop")
	defer conn.Close(s.T().Context())
	var got string
	if err := conn.QueryRow(s.T().Context(), summary).Scan(&got); err != nil || got != want {
		s.T().Fatalf("the cluster has the orders %s, and the origin %s: %v", got, want, err)
	}
}

// runPgcopydb copies the origin, which has the given size, into a database of node a.
func (s *migrationSetup) runPgcopydb(database string, megabytes int) {
	const parts = 8
	cmd := exec.Command("pgcopydb", "clone", "--table-jobs=2", "--index-jobs=2", "--no-owner", "--no-acl", "--skip-extensions",
		"--split-tables-larger-than="+strconv.Itoa(max(megabytes/parts, 1))+"MB",
		"--skip-large-objects", "--dir", filepath.Join(s.T().TempDir(), "work"),
		"--source", "postgres://app@"+s.origin.Host()+"/shop", "--target", "postgres://app@"+s.Host("a")+"/"+database)
	cmd.Env = cluster.Environment("PGPASSWORD="+cluster.AppPassword, "PATH="+pgtest.BinDirOf(s.T(), 18)+":"+os.Getenv("PATH"))
	if output, err := cmd.CombinedOutput(); err != nil {
		s.T().Fatalf("pgcopydb: %v\n%s", err, output)
	}
}

// slowWriters keep the table orders from ever being without a writing transaction.
type slowWriters struct {
	stop func()

	mu      sync.Mutex // guards longest
	longest time.Duration
}

const (
	writerCount     = 12
	transactionTime = 200 * time.Millisecond
)

// startSlowWriters starts the writers of a table with the given number of rows. They run until stop is called, or the
// test ends. An error of theirs fails the test.
func startSlowWriters(t *testing.T, origin *cluster.Origin, rows int) *slowWriters {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w := &slowWriters{stop: func() { cancel(); running.Wait() }}
	t.Cleanup(w.stop)
	for writer := range writerCount {
		conn, err := cluster.ConnectShop(ctx, origin.Host(), 5432)
		if err != nil {
			t.Fatal(err)
		}
		// Each writer has its own keys, so that none waits for another.
		keyOf := func(n int) int { return n*writerCount + writer }
		existing := rows / writerCount
		running.Go(func() {
			defer conn.Close(context.Background())
			time.Sleep(transactionTime * time.Duration(writer) / writerCount)
			for next := existing + 1; ctx.Err() == nil; next++ {
				if err := w.write(conn, keyOf(next), keyOf(rand.N(existing)), keyOf(rand.N(existing))); err != nil {
					t.Errorf("a writer of the origin: %v", err)
					return
				}
			}
		})
	}
	return w
}

// write runs one transaction, with the keys of three rows.
func (w *slowWriters) write(conn *pgx.Conn, inserted, updated, deleted int) error {
	ctx := context.Background()
	began := time.Now()
	_, err := conn.Exec(ctx, fmt.Sprintf(`BEGIN; INSERT INTO orders VALUES (%d, 0, 0, now(), 'new');
		UPDATE orders SET changes = changes + 1 WHERE id = %d; DELETE FROM orders WHERE id = %d`, inserted, updated, deleted))
	if err != nil {
		return err
	}
	took := time.Since(began)
	w.mu.Lock()
	w.longest = max(w.longest, took)
	w.mu.Unlock()
	time.Sleep(transactionTime - took)
	_, err = conn.Exec(ctx, "COMMIT")
	return err
}

// takeLongest returns the longest time for the statements of a transaction since the last call.
func (w *slowWriters) takeLongest() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	longest := w.longest
	w.longest = 0
	return longest
}
