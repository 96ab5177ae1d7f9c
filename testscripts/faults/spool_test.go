package faults

import (
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// throttleReplay lets the startup process of a standby run just often enough not to count as stuck, until end is called.
func (c *Cluster) throttleReplay(standby string) (end func()) {
	pid, err := strconv.Atoi(c.Query(standby, "SELECT pid::text FROM pg_stat_activity WHERE backend_type = 'startup'")[0])
	c.must(err)
	process, err := os.FindProcess(pid)
	c.must(err)
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		defer process.Signal(syscall.SIGCONT)
		for process.Signal(syscall.SIGSTOP) == nil {
			select {
			case <-done:
				return
			case <-time.After(500 * time.Millisecond):
			}
			_ = process.Signal(syscall.SIGCONT) // the next signal fails too
			time.Sleep(3 * time.Millisecond)
		}
	})
	return sync.OnceFunc(func() { close(done); running.Wait() })
}

func TestFaultsSpool(t *testing.T) {
	testenv.Nightly(t)
	c := formed(t, cluster.ThreeNodes, Relaxed)
	// scenario fails over while a standby lags. It calls then when only that standby's spool confirms the commits.
	scenario := func(rule string, then func(old, primary, lagging string, speedUp func())) {
		c.Part(rule, func(t *testing.T) {
			old := c.awaitStablePrimary()
			lagging, primary := c.Others(old)[0], c.Others(old)[1]
			resume := c.WriteBacklog(old, lagging, 100*pg.MB)
			speedUp := c.throttleReplay(lagging)
			defer speedUp()
			resume()
			c.KillHost(old)
			if got := c.AwaitNewPrimary(old); got != primary {
				t.Fatalf("the new primary is %s, not %s", got, primary)
			}
			w := c.StartWriter(Pace{})
			c.Exec(primary, "DROP TABLE backlog")
			c.Exec(primary, "SELECT pg_logical_emit_message(true, '', repeat('x', 9000000))::text") // spans segments
			c.AwaitAcknowledged(w, 50)
			if got := c.Query(lagging, "SELECT count(*)::text FROM pg_stat_wal_receiver")[0]; got != "0" {
				t.Fatal("the commits have waited for the replay")
			}
			then(old, primary, lagging, speedUp)
			c.Repair()
			c.AwaitAcknowledged(w, 50)
			ledger := w.Stop()
			c.CheckLedger(c.CheckRecovered().Primary, ledger)
			c.Until("the spool is removed", func() bool {
				_, err := os.Stat(filepath.Join(c.StateDir(lagging), "standby-wal"))
				return os.IsNotExist(err)
			})
		})
	}
	scenario("the new primary is lost, and the standby's host restarts", func(old, primary, lagging string, _ func()) {
		c.KillHost(primary)
		c.KillHost(lagging)
		c.Start(old, lagging)
		c.AwaitNewPrimary(primary)
	})
	if !testenv.IsNightly() {
		return
	}
	scenario("the standby catches up", func(_, primary, lagging string, speedUp func()) {
		speedUp()
		c.Until("PostgreSQL on "+lagging+" streams from the primary", func() bool {
			return c.Query(primary, "SELECT count(replay_lsn)::text FROM pg_stat_replication")[0] == "1"
		})
	})
}
