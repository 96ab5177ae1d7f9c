package backups

import (
	"context"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// BenchmarkRestoreOutage measures a point-in-time restore of three nodes in quorum mode, with RAM_BENCH_SCALE MB of
// data and 1 % of the pages changed both before and after the target. It reports the medians of:
//
//   - s-outage: the longest time without a commit that has waited for a standby
//   - s-any-commit: the longest time without any commit
//   - s-command: the duration of ramctrl backup restore
//
// If RAM_BENCH_BASELINE names a directory with the ramd and ramctrl of another build, it alternates with a cluster of
// that build, and reports the ratio of the outages.
func BenchmarkRestoreOutage(b *testing.B) {
	clusters := map[string]*cluster.Cluster{"": restorableCluster(b, "")}
	if dir := os.Getenv("RAM_BENCH_BASELINE"); dir != "" {
		clusters["-baseline"] = restorableCluster(b, dir)
	}
	seconds := map[string][]float64{}
	for b.Loop() {
		for suffix, c := range clusters {
			for unit, s := range measureRestore(b, c) {
				seconds[unit+suffix] = append(seconds[unit+suffix], s)
			}
		}
	}
	middle := func(unit string) float64 { return slices.Sorted(slices.Values(seconds[unit]))[len(seconds[unit])/2] }
	for unit := range seconds {
		b.ReportMetric(middle(unit), unit)
	}
	if len(clusters) > 1 {
		b.ReportMetric(middle("s-outage")/middle("s-outage-baseline"), "ratio")
	}
	b.ReportMetric(0, "ns/op")
}

func restorableCluster(b *testing.B, programs string) *cluster.Cluster {
	c := loadedClusterOf(b, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt("file://"+b.TempDir())), programs)
	c.Exec("a", "CREATE TABLE beats ()")
	return c
}

// measureRestore takes a backup, restores the cluster to a later time, and returns the seconds by unit.
func measureRestore(b *testing.B, c *cluster.Cluster) map[string]float64 {
	c.UntilFor("the standbys and the archive have caught up", largeTimeout, func() bool {
		return c.Query("a", `SELECT (count(*) = 2 AND NOT EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name ~ 'ready'))::text
			FROM pg_stat_replication WHERE pg_current_wal_lsn() - replay_lsn < 65536`)[0] == "true"
	})
	c.UntilFor("a backup is taken", largeTimeout, func() bool { return c.CtlFor(largeTimeout, "backup", "create").Code == 0 })
	changeOnePercent(b, c)
	target := c.Query("a", "SELECT clock_timestamp()::text")[0]
	changeOnePercent(b, c)

	var quorum, every commitGaps
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	go commitContinuously(ctx, c.Connect("a").Config(), &quorum, &every)
	awaitCommit := func() {
		now := time.Now().UnixNano()
		c.UntilFor("a commit waits for a standby", largeTimeout, func() bool { return quorum.last.Load() > now })
	}
	awaitCommit()
	command := timeCommand(b, c, "backup", "restore", "--to-time", target, "--auto-approve")
	awaitCommit()
	return map[string]float64{
		"s-outage": time.Duration(quorum.longest.Load()).Seconds(), "s-any-commit": time.Duration(every.longest.Load()).Seconds(),
		"s-command": command,
	}
}

// commitGaps holds the time of the last commit, and the longest time between two, in nanoseconds.
type commitGaps struct{ last, longest atomic.Int64 }

func (g *commitGaps) record() {
	now := time.Now().UnixNano()
	if last := g.last.Load(); last != 0 {
		g.longest.Store(max(g.longest.Load(), now-last))
	}
	g.last.Store(now)
}

// commitContinuously commits every 10 ms, reconnecting as necessary, until ctx is done.
func commitContinuously(ctx context.Context, config *pgx.ConnConfig, quorum, every *commitGaps) {
	const interval = 10 * time.Millisecond
	const insert = "INSERT INTO beats DEFAULT VALUES RETURNING current_setting('synchronous_standby_names') <> ''"
	config.RuntimeParams["synchronous_commit"], config.ConnectTimeout = "on", 250*time.Millisecond
	for clock.Sleep(ctx, interval) {
		conn, err := pgx.ConnectConfig(ctx, config)
		if err != nil {
			continue
		}
		for waited := false; conn.QueryRow(ctx, insert).Scan(&waited) == nil; clock.Sleep(ctx, interval) {
			if every.record(); waited {
				quorum.record()
			}
		}
		conn.Close(ctx)
	}
}
