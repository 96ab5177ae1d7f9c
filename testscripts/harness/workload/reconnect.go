package workload

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// WriteWhileStandbysReconnect writes to the primary continuously while its standbys are repeatedly disconnected, until
// stop is called. stop fails the test if a write failed, a server was restarted, the term changed, or a standby cannot
// log in on its first attempt, which would delay commits.
func WriteWhileStandbysReconnect(t testing.TB, c *cluster.Cluster, primary string) (stop func()) {
	t.Helper()
	const disconnect = "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_replication"
	ctx, cancel := context.WithCancel(t.Context())
	longest := make(chan time.Duration)
	before := c.AwaitConverged()
	postmasters := map[string]int{}
	for _, n := range before.Nodes {
		postmasters[n.Name] = c.Postmaster(n.Name)
	}
	writer, disconnector := c.Connect(primary), c.Connect(primary)
	go func() {
		var slowest time.Duration
		for ctx.Err() == nil {
			_, _ = disconnector.Exec(t.Context(), disconnect)
			begun := time.Now()
			_, err := writer.Exec(t.Context(),
				"CREATE TABLE IF NOT EXISTS changes (at timestamptz); INSERT INTO changes VALUES (now())")
			if err != nil {
				t.Errorf("a write failed: %v", err)
				break
			}
			reconnection := time.Since(begun) // the commit has waited for a standby
			slowest = max(slowest, reconnection)
			// The standbys must be connected most of the time, also on a slow machine. Otherwise the reports rarely
			// show them, and the cluster does not converge.
			time.Sleep(min(100*time.Millisecond+3*reconnection, 3*time.Second))
		}
		longest <- slowest
	}()
	return func() {
		t.Helper()
		cancel()
		t.Logf("the slowest write took %s", <-longest)
		nodes := slices.Collect(maps.Keys(postmasters))
		rejected := c.RejectedStandbys(nodes...)
		ended := c.Query(primary, "SELECT array(SELECT pid FROM ("+disconnect+") ended)::text")[0]
		c.Until("all standbys stream", func() bool {
			const query = "SELECT pid::text FROM pg_stat_replication WHERE state = 'streaming' AND pid <> ALL($1::text::int[])"
			return len(c.Query(primary, query, ended)) == len(nodes)-1
		})
		if n := c.RejectedStandbys(nodes...) - rejected; n > 0 {
			t.Errorf("after the rotation, the primary rejected a standby %d times", n)
		}
		if after := c.AwaitConverged(); after.Term != before.Term {
			t.Errorf("the term has changed from %d to %d", before.Term, after.Term)
		}
		for name, pid := range postmasters {
			if c.Postmaster(name) != pid {
				t.Errorf("PostgreSQL on %s was restarted", name)
			}
		}
		writer.Close(context.Background())
		disconnector.Close(context.Background())
	}
}
