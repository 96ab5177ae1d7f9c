package faults

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsStandbys covers standbys that lag, do not replay, or cannot continue, with and without a loss of the
// primary.
func TestFaultsStandbys(t *testing.T) {
	testenv.Nightly(t)
	s := threeNodes
	s.Parameters = "      max_standby_streaming_delay = -1\n      max_slot_wal_keep_size = \"32MB\"\n"
	c := formed(t, s, Relaxed)
	for _, p := range []struct {
		rule string
		part func(c *Cluster, watch *Watch)
	}{
		{"standby with a paused replay is promoted, with all the WAL that it received", pausedReplay},
		{"standby whose replay is blocked by a query is promoted", blockedReplay},
		{"only caught-up standby lost with the primary: the one that lags is not promoted", onlyCaughtUpLost},
		{"lag grows during a switchover: the target catches up while the old primary shuts down", temporaryLag},
		{"lag grows during a switchover, and persists: another node becomes the primary", persistentLag},
		{"slot lost while the standby is down: re-cloned", slotLost},
		{"WAL that a rewind needs is gone: re-cloned, and the old data directory kept until it streams", rewindWithoutWAL},
	} {
		c.Part(p.rule, func(*testing.T) {
			c.awaitStablePrimary()
			watch := c.Watch(Pace{})
			c.AwaitAcknowledged(watch.Writer, 20)
			p.part(c, watch)
			c.AwaitAcknowledged(watch.Writer, 20)
			watch.Check()
		})
	}
}

func pausedReplay(c *Cluster, watch *Watch) {
	c.T().Helper()
	old := c.Primary()
	for _, standby := range c.Others(old) {
		c.execOn(standby, "SELECT pg_wal_replay_pause()")
	}
	c.AwaitAcknowledged(watch.Writer, 100)
	c.KillPostmaster(old)
	c.AwaitNewPrimary(old)
}

func blockedReplay(c *Cluster, watch *Watch) {
	c.T().Helper()
	old := c.Primary()
	table := c.newTable("held")
	for _, standby := range c.Others(old) {
		c.Until("the table is on "+standby, func() bool {
			_, err := cluster.Column[int64](c.Cluster, standby, "SELECT number FROM "+table)
			return err == nil
		})
		c.hold(standby, table)
	}
	c.ExecPrimary("DROP TABLE " + table)
	c.AwaitAcknowledged(watch.Writer, 100)
	for _, standby := range c.Others(old) {
		held, err := cluster.Column[bool](c.Cluster, standby, "SELECT to_regclass('"+table+"') IS NOT NULL")
		if err != nil || !held[0] {
			c.T().Fatalf("replay on %s is not blocked: %v, %v", standby, held, err)
		}
	}
	c.KillPostmaster(old)
	c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(watch.Writer, 20)
	for _, name := range c.Nodes() {
		_, _ = cluster.Column[bool](c.Cluster, name,
			"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle in transaction' AND query LIKE '%"+table+"'")
	}
}

// hold opens a transaction on a standby that reads a table, which blocks replay of the table's removal.
func (c *Cluster) hold(standby, table string) {
	c.T().Helper()
	ctx := context.Background()
	conn, err := pgx.ConnectConfig(ctx, at(c.Superuser(), c.HostOf(standby), c.Client))
	c.must(err)
	c.T().Cleanup(func() { closeNow(conn.PgConn()) })
	_, err = conn.Exec(ctx, "BEGIN; SELECT number FROM "+table)
	c.must(err)
}

func onlyCaughtUpLost(c *Cluster, watch *Watch) {
	c.T().Helper()
	primary := c.Primary()
	behind, caughtUp := c.Others(primary)[0], c.Others(primary)[1]
	c.Net.Cut(behind)
	c.AwaitAcknowledged(watch.Writer, 200)
	for _, name := range []string{caughtUp, primary} {
		c.Net.Cut(name)
		c.KillHost(name)
	}
	// The primary stays cut off. Its kernel survives, and would send the buffered WAL to the standby that must lag.
	c.Net.Repair(behind)
	c.Net.Repair(caughtUp)
	time.Sleep(c.timing.Detect + time.Second) // the duration of the fault
	c.Start(caughtUp)
	if next := c.AwaitNewPrimary(primary); next != caughtUp {
		c.T().Fatalf("the primary is %s, which was cut off when the last writes were acknowledged, not %s\n%s", next,
			caughtUp, c.Dump())
	}
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
}

func temporaryLag(c *Cluster, watch *Watch) {
	c.T().Helper()
	old, to := c.switchOverToLaggingStandby(watch)
	c.Until("the old primary shuts down", func() bool {
		text, err := os.ReadFile(filepath.Join(c.DataDir(old), "postmaster.pid"))
		return err != nil || strings.Contains(string(text), "\nstopping")
	})
	c.Repair()
	if got := c.AwaitNewPrimary(old); got != to {
		c.T().Errorf("the primary is %s after a switchover to %s, which caught up in time", got, to)
	}
}

func persistentLag(c *Cluster, watch *Watch) {
	c.T().Helper()
	term := c.status().Term
	_, to := c.switchOverToLaggingStandby(watch)
	s := c.Await("a primary of a later term exists", func(s status.Status) error {
		if s.Primary == "" || s.Term == term {
			return fmt.Errorf("primary %q, term %d", s.Primary, s.Term)
		}
		return nil
	})
	if s.Primary == to {
		c.T().Errorf("the primary is %s, which lacks acknowledged writes", to)
	}
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
}

// switchOverToLaggingStandby starts a switchover to a standby that has just stopped receiving WAL.
func (c *Cluster) switchOverToLaggingStandby(watch *Watch) (old, to string) {
	c.T().Helper()
	old = c.Primary()
	to = c.Others(old)[0]
	if c.HostOf(to).Signal(syscall.SIGSTOP, "walreceiver") != 1 {
		c.T().Fatalf("no walreceiver on %s\n%s", to, c.Dump())
	}
	c.AwaitAcknowledged(watch.Writer, 20)
	c.detached("switchover", "--to", to)
	return old, to
}

func slotLost(c *Cluster, watch *Watch) {
	c.T().Helper()
	primary := c.Primary()
	standby := c.Others(primary)[0]
	before := c.cloneCount(standby)
	c.Net.Cut(standby)
	c.Until("the slot of the standby is lost", func() bool {
		c.execOn(primary, "CREATE TABLE switched (); DROP TABLE switched; SELECT pg_switch_wal()")
		c.execOn(primary, "CHECKPOINT")
		status, err := cluster.Column[string](c.Cluster, primary,
			"SELECT wal_status FROM pg_replication_slots WHERE slot_name = '"+pg.SlotName(standby)+"'")
		return err == nil && slices.Equal(status, []string{"lost"})
	})
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	c.AwaitConverged()
	if c.cloneCount(standby) == before {
		c.T().Errorf("node %s was not re-cloned although the primary has no WAL for it", standby)
	}
}

var walFile = regexp.MustCompile(`^[0-9A-F]{24}$`)

func rewindWithoutWAL(c *Cluster, watch *Watch) {
	c.T().Helper()
	old := c.Primary()
	before := c.cloneCount(old)
	c.KillHost(old)
	next := c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(watch.Writer, 20)
	dir := filepath.Join(c.DataDir(old), "pg_wal")
	files, err := os.ReadDir(dir)
	c.must(err)
	for _, file := range files {
		if walFile.MatchString(file.Name()) {
			c.must(os.Remove(filepath.Join(dir, file.Name())))
		}
	}
	seq := c.LastEvent()
	c.Start(old)
	c.Until("node "+old+" has been re-cloned", func() bool { return c.cloneCount(old) > before })
	c.Until("the old data directory is removed", func() bool {
		aside, err := filepath.Glob(c.DataDir(old) + ".ram-aside-*")
		return err == nil && len(aside) == 0
	})
	streaming, err := cluster.Column[string](c.Cluster, next,
		"SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'")
	if err != nil || !slices.Contains(streaming, pg.ApplicationName(old)) {
		c.T().Errorf("the old data directory on %s was removed, but only %v stream from %s: %v", old, streaming, next, err)
	}
	c.AwaitEvent(seq, "done: clone node "+old)
	for _, e := range c.Since(seq) {
		if strings.HasPrefix(e.Message, "done: rewind node "+old) {
			c.T().Errorf("the failed rewind is reported as %q", e.Message)
		}
	}
}

// cloneCount returns how often a clone has replaced the node's data directory.
func (c *Cluster) cloneCount(node string) int {
	c.T().Helper()
	return strings.Count(c.Log(node), "old data directory set aside")
}

// execOn runs statements, separated by "; ", on the server of a node. Each is a separate transaction.
func (c *Cluster) execOn(node, sql string) {
	c.T().Helper()
	c.exec(at(c.Superuser(), c.HostOf(node), c.Client), strings.Split(sql, "; ")...)
}
