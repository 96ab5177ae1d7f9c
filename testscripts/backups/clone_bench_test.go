package backups

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/cluster"
)

// largeTimeout limits a command that copies the data of a benchmark.
const largeTimeout = time.Hour

// loadedCluster starts a cluster, and loads RAM_BENCH_MB megabytes (default 2048) of rows that do not compress. The
// standbys receive the rows as WAL, so the standbys' pages are not byte-identical to the primary's.
func loadedCluster(b *testing.B, s cluster.Spec) *cluster.Cluster { return loadedClusterOf(b, s, "") }

// loadedClusterOf is like loadedCluster, with the ramd and ramctrl in a directory. An empty one selects this build.
func loadedClusterOf(b *testing.B, s cluster.Spec, programs string) *cluster.Cluster {
	s.Parameters += "autovacuum = false\n"
	c := cluster.New(b, s.String())
	if programs != "" {
		c.UsePrograms(programs)
	}
	c.Start(s.Nodes...)
	c.Apply("")
	c.Await("the cluster converges", cluster.Converged) // another build may have no barrier
	conn := c.Connect("a")
	defer conn.Close(b.Context())
	rows := 7 * 128 * benchmark.IntFromEnv("RAM_BENCH_MB", 2048)
	for _, sql := range []string{
		"CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL, filler bytea)",
		fmt.Sprintf(`INSERT INTO accounts SELECT i, 0, (SELECT string_agg(sha512((i || '-' || j)::bytea), '')
			FROM generate_series(1, 16) AS j) FROM generate_series(1, %d) AS i`, rows),
		"VACUUM accounts", "CHECKPOINT",
	} {
		if _, err := conn.Exec(b.Context(), sql); err != nil {
			b.Fatal(err)
		}
	}
	return c
}

// changeOnePercent updates one row in each of 1 % of the pages, at random.
func changeOnePercent(b *testing.B, c *cluster.Cluster) {
	conn := c.Connect("a")
	defer conn.Close(b.Context())
	for _, sql := range []string{
		"UPDATE accounts SET balance = balance + 1 WHERE id % 7 = 0 AND random() < 0.01",
		"CHECKPOINT",
	} {
		if _, err := conn.Exec(b.Context(), sql); err != nil {
			b.Fatal(err)
		}
	}
}

// timeCommand returns the seconds that ramctrl takes.
func timeCommand(b *testing.B, c *cluster.Cluster, args ...string) float64 {
	began := time.Now()
	if result := c.CtlFor(largeTimeout, args...); result.Code != 0 {
		b.Fatalf("%+v", result)
	}
	return time.Since(began).Seconds()
}

var cloneSizes = regexp.MustCompile(`"size":(\d+),"transferred":(\d+)`)

// lastClone returns the total file size of a node's latest clone, and the number of bytes transferred for it.
func lastClone(c *cluster.Cluster, node string) (size, transferred float64) {
	all := cloneSizes.FindAllStringSubmatch(c.Log(node), -1)
	if len(all) == 0 {
		c.T().Fatalf("node %s has not logged a clone", node)
	}
	size, _ = strconv.ParseFloat(all[len(all)-1][1], 64)
	transferred, _ = strconv.ParseFloat(all[len(all)-1][2], 64)
	return size, transferred
}

// BenchmarkReinit measures ramctrl reinit, with and without --full, of a standby on which 1 % of the pages are
// outdated. The ratio divides the network traffic by the size of the files, which is what pg_basebackup would send. The
// traffic includes WAL and both directions.
func BenchmarkReinit(b *testing.B) {
	for b.Loop() {
		c := loadedCluster(b, cluster.Spec{Nodes: []string{"a", "b"}, Cluster: "replication {\n  mode = \"async\"\n}\n"})
		end := c.Query("a", "SELECT pg_current_wal_flush_lsn()::text")[0]
		c.UntilFor("b has replayed the data", largeTimeout, func() bool {
			return c.Query("b", "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text")[0] == "true"
		})
		c.Exec("b", "SELECT pg_wal_replay_pause()")
		changeOnePercent(b, c)
		b.ReportMetric(timeCommand(b, c, "reinit", "b", "--auto-approve"), "s")
		size, transferred := lastClone(c, "b")
		b.ReportMetric(size/(1<<20), "MB-files")
		b.ReportMetric(transferred/(1<<20), "MB-sent")
		b.ReportMetric(transferred/size, "ratio")
		c.UntilFor("the old data directory is gone", largeTimeout, func() bool { return len(c.SetAsideDirs("b")) == 0 })
		b.ReportMetric(timeCommand(b, c, "reinit", "b", "--full", "--auto-approve"), "s-full")
		_, transferred = lastClone(c, "b")
		b.ReportMetric(transferred/(1<<20), "MB-sent-full")
		b.ReportMetric(0, "ns/op")
	}
}

// BenchmarkRestoreOverOldDirectory compares ramctrl backup restore of a single node, after 1 % of its pages have
// changed, with the same command with --full. The repository is a directory beside the data. The result depends on
// whether the file system of TMPDIR has reflinks.
func BenchmarkRestoreOverOldDirectory(b *testing.B) {
	for b.Loop() {
		c := loadedCluster(b, cluster.OneNode.WithBackups(cluster.RepositoryAt("file://"+b.TempDir())))
		timeCommand(b, c, "backup", "create")
		restore := func(flags ...string) float64 {
			changeOnePercent(b, c)
			c.ArchiveWAL()
			took := timeCommand(b, c, append([]string{"backup", "restore", "--to-backup-end", "--auto-approve"}, flags...)...)
			c.AwaitConverged()
			return took
		}
		reusing, full := restore(), restore("--full")
		b.ReportMetric(reusing, "s")
		b.ReportMetric(full, "s-full")
		b.ReportMetric(reusing/full, "ratio")
		b.ReportMetric(0, "ns/op")
	}
}
