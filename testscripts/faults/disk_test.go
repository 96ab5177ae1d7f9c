package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsDisksFill checks that a disk can be filled and freed, and then fills the primary's disk.
func TestFaultsDisksFill(t *testing.T) {
	c := parallel(t, threeNodes, Relaxed)
	c.MountDisks(pg.GB)
	freeBytes := func() int64 {
		var s unix.Statfs_t
		c.must(unix.Statfs(filepath.Join(c.Dir("b"), string(DataDisk)), &s))
		return int64(s.Bavail) * s.Bsize
	}
	before := freeBytes()
	c.FillDisk("b", DataDisk)
	if left := freeBytes(); left != 0 {
		t.Errorf("%d bytes are left on a full disk", left)
	}
	c.FreeDisks()
	if after := freeBytes(); after != before {
		t.Errorf("%d bytes are free after FreeDisks, want %d", after, before)
	}

	c.Form()
	c.Part("the disk of the primary fills up suddenly", func(*testing.T) { primaryDiskFull(c) })
	c.Part("the disk of the primary fills up gradually", func(*testing.T) { primaryDiskFills(c) })
}

// TestFaultsDiskUseFollowsThePrimary fills the primary's disk with files that its clients would create on any primary.
func TestFaultsDiskUseFollowsThePrimary(t *testing.T) {
	c := parallel(t, threeNodes, Relaxed)
	c.MountDisks(pg.GB)
	c.Form()
	before := c.AwaitConverged()
	primary := before.Primary
	for _, node := range c.Nodes() {
		c.LeaveSpace(node, DataDisk, 370<<20) // a disk is low below 320 MB, and full below 128 MB
	}
	rows := func(megabytes int) string {
		return fmt.Sprintf("SELECT generate_series(1, %d) n, repeat('x', 950) filler", megabytes<<10)
	}
	checkPrimaryStays := func(t *testing.T) {
		c.Barrier()
		if now := c.AwaitConverged(); now.Term != before.Term {
			t.Fatalf("the primary has moved\n%s", c.Dump())
		}
	}

	bystander := c.Connect(primary)
	_, err := bystander.Exec(t.Context(), "DECLARE kept CURSOR WITH HOLD FOR "+rows(80))
	c.must(err)
	c.Part("health names temporary files", func(*testing.T) {
		c.Until("they are named", func() bool { return strings.Contains(c.Ctl("health").String(), "temporary files take") })
	})
	for name, sql := range map[string]string{
		"sort":            "SELECT filler, pg_sleep(600) FROM (" + rows(200) + " ORDER BY 1 DESC OFFSET 0) sorted",
		"temporary table": "CREATE TEMPORARY TABLE large AS " + rows(200) + "; SELECT pg_sleep(600)",
	} {
		c.Part("only the session with the runaway "+name+" ends", func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), cluster.Timeout)
			defer cancel()
			conn := c.Connect(primary)
			pid := fmt.Sprintf("(pid %d)", conn.PgConn().PID())
			if _, err := conn.Exec(ctx, sql); err == nil || !strings.Contains(err.Error(), "57P01") {
				t.Fatalf("the statement ended with %v\n%s", err, c.Dump())
			}
			checkPrimaryStays(t)
			c.Until("an event and health name the session", func() bool {
				names := func(e state.Event) bool { return e.Kind == state.EventDisk && strings.Contains(e.Message, pid) }
				return slices.ContainsFunc(c.Events(), names) && strings.Contains(c.Ctl("health").String(), pid)
			})
			c.must(bystander.Ping(ctx))
		})
	}
	c.Part("a larger temporary table that does not grow is spared", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), cluster.Timeout)
		defer cancel()
		// pg_locks shows the owner of a temporary table only during a transaction.
		_, err := bystander.Exec(ctx, "CLOSE kept; BEGIN; CREATE TEMPORARY TABLE constant AS "+rows(140))
		c.must(err)
		sort := "SELECT filler, pg_sleep(600) FROM (" + rows(130) + " ORDER BY 1 DESC OFFSET 0) sorted"
		if _, err := c.Connect(primary).Exec(ctx, sort); err == nil || !strings.Contains(err.Error(), "57P01") {
			t.Fatalf("the sort ended with %v, and the other session with %v", err, bystander.Ping(t.Context()))
		}
		checkPrimaryStays(t)
		_, err = bystander.Exec(ctx, "ROLLBACK")
		c.must(err)
	})
	c.Part("an unlogged table causes no switchover", func(t *testing.T) {
		_, err := bystander.Exec(t.Context(), "CREATE UNLOGGED TABLE large AS "+rows(280))
		c.must(err)
		c.awaitStatusText("(?s)THE DISK OF THE PRIMARY IS FULL.*unlogged tables take.* -> .*truncate the unlogged tables")
		c.Barrier()
		c.Exec(primary, "DROP TABLE large")
		checkPrimaryStays(t)
	})
}

// primaryDiskFills gradually fills the primary's 1 GB disk. ramd must delete its reserve file to give PostgreSQL more
// space, and promote another node before writes fail. The status must report the problem until space is freed.
func primaryDiskFills(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	full := c.Primary()
	reserve := c.DataDir(full) + ".ram-reserve"
	reserved := func() bool { _, err := os.Stat(reserve); return err == nil }

	c.LeaveSpace(full, DataDisk, 450<<20)
	c.Until("space is reserved", reserved)
	c.LeaveSpace(full, DataDisk, 40<<20)
	c.AwaitChosenPrimary(full)
	if reserved() {
		c.T().Errorf("the reserve was not released\n%s", c.Dump())
	}
	c.FillDisk(full, DataDisk)
	c.AwaitAcknowledged(watch.Writer, 100)
	s := c.Await("status names the disk", func(s status.Status) error {
		if !slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool { return n.Name == full && n.DiskFull }) {
			return errors.New("the disk is not reported as full")
		}
		return nil
	})
	balancer := &http.Client{Transport: &http.Transport{DialContext: c.Client.Dial, DisableKeepAlives: true}}
	c.Until("the health check fails", func() bool {
		resp, err := balancer.Get("http://" + c.Addr(full) + "/health")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(body), "is full")
	})
	if s.Converged || s.Primary == full {
		c.T().Errorf("converged: %t, primary: %s\n%s", s.Converged, s.Primary, c.Dump())
	}
	c.Repair()
	c.AwaitConverged()
	if tenures := watch.Check().Tenures(); len(tenures) != 2 {
		c.T().Errorf("writes were acknowledged by %q, want exactly one switchover", tenures)
	}
	c.must(c.hasEvent(state.EventFailover, fmt.Sprintf("node %s has only", full)))
	c.must(c.hasEvent(state.EventDisk, "free of"))
}

// primaryDiskFull fills the primary's disk completely before ramd can react. ramd has no reserve file to delete.
func primaryDiskFull(c *Cluster) {
	c.T().Helper()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	full := c.Primary()
	c.FillDisk(full, DataDisk)
	c.AwaitNewPrimary(full)
	c.AwaitAcknowledged(watch.Writer, 100)
	c.Repair()
	c.AwaitConverged()
	watch.Check()
}

// hasEvent returns an error if no event of a kind has a reason that contains text.
func (c *Cluster) hasEvent(kind state.EventKind, text string) error {
	if !slices.ContainsFunc(c.Events(), func(e state.Event) bool { return e.Kind == kind && strings.Contains(e.Reason, text) }) {
		return fmt.Errorf("no %s event contains %q\n%s", kind, text, c.Dump())
	}
	return nil
}
