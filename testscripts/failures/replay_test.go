package failures

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// These failovers begin while standbys have WAL that they have not replayed. The old primary stays down until the new
// one has committed, so that each commit needs the other standby.
func TestFailoverWithUnreplayedWAL(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	c.Exec(c.Primary(), "CREATE TABLE backlog (n int)")
	rows := 0

	// fallBehind pauses replay on some standbys, and inserts rows. It returns a WAL position among the rows.
	fallBehind := func(t *testing.T, primary string, paused ...string) pg.LSN {
		t.Helper()
		for _, name := range paused {
			c.Exec(name, "SELECT pg_wal_replay_pause()::text")
		}
		c.Exec(primary, "SELECT pg_switch_wal()::text")
		c.Exec(primary, "INSERT INTO backlog SELECT generate_series(1, 5000)")
		rows += 5000
		end, err := pg.ParseLSN(c.Query(primary, "SELECT pg_current_wal_flush_lsn()::text")[0])
		if err != nil {
			t.Fatal(err)
		}
		c.Await("status shows the pause, replay lag and no receive lag", func(s status.Status) error {
			for _, name := range cluster.Except(cluster.ABC, primary) {
				n, isPaused := cluster.NodeStatus(s, name), slices.Contains(paused, name)
				at, _ := pg.ParseLSN(n.LSN)
				if at < end || n.LagBytes != 0 || n.ReplayPaused != isPaused || (n.ReplayLagBytes > 100_000) != isPaused {
					return fmt.Errorf("%+v", n)
				}
			}
			return nil
		})
		return end - 100_000
	}
	// failOver kills the primary, and returns the new one when it has committed a row.
	failOver := func(t *testing.T, old string) string {
		t.Helper()
		c.KillTree(old)
		next := c.AwaitNewPrimary(old)
		if got := c.Query(next, "SELECT count(*)::text FROM backlog")[0]; got != fmt.Sprint(rows) {
			t.Fatalf("%s has %s of %d acknowledged rows", next, got, rows)
		}
		c.Write()
		c.Start(old)
		c.CheckHealthy()
		return next
	}

	c.Part("a standby with a damaged page is not promoted, and is repaired", func(t *testing.T) {
		primary := c.Primary()
		// The damaged one would win by name.
		damaged, intact := cluster.Except(cluster.ABC, primary)[0], cluster.Except(cluster.ABC, primary)[1]
		at := fallBehind(t, primary, damaged)
		const segment, page = 4 << 20, 8192
		name := pg.SegmentName(cluster.NodeStatus(c.AwaitConverged(), primary).Timeline, uint64(at/segment), segment)
		f, err := os.OpenFile(filepath.Join(c.DataDir(damaged), "pg_wal", name), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := f.WriteAt(make([]byte, page), int64(at%segment-at%page)); err != nil {
			t.Fatal(err)
		}
		if next := failOver(t, primary); next != intact {
			t.Errorf("%s is the primary, not %s", next, intact)
		}
	})
	c.Part("paused replay on both standbys blocks no commit", func(t *testing.T) {
		primary := c.Primary()
		fallBehind(t, primary, cluster.Except(cluster.ABC, primary)...)
		failOver(t, primary)
	})
}
