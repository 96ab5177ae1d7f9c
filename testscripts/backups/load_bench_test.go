package backups

import (
	"fmt"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/benchmark"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// largeTimeout limits a command that copies the data of a benchmark.
const largeTimeout = time.Hour

// loadedClusterOf returns a cluster with RAM_BENCH_SCALE MB of data. It runs the ramd and ramctrl in a directory;
// an empty one selects this build.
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
	rows := 7 * 128 * benchmark.IntFromEnv("RAM_BENCH_SCALE", 2048)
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
