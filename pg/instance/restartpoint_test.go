package instance_test

import (
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

// The standby follows a new primary whose first checkpoint takes minutes, because it has many buffers to write.
func TestAwaitRestartpoint(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	c := pgtest.New(t, "c")
	follow := func(upstream *pgtest.Node) pg.ConfigFiles {
		if err := upstream.Slots.CreateSlot(t.Context(), "ram_c"); err != nil {
			t.Fatal(err)
		}
		return pgtest.StandbyFiles(upstream, "ram_c")
	}
	clone := pgtest.CloneOptions(t, a)
	clone.Slot, clone.Files = "ram_c", follow(a)
	if err := c.Clone(t.Context(), clone); err != nil {
		t.Fatal(err)
	}
	c.MustStart(t)
	a.SQL(t, "CREATE TABLE public.large AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)")
	end := pgtest.Probe(t, a).LSN
	for _, n := range []*pgtest.Node{b, c} {
		pgtest.WaitFor(t, "the standby to catch up", func() bool { return pgtest.Probe(t, n).ReplayLSN >= end })
	}
	pgtest.Crash(t, a)
	pgtest.Promote(t, b)
	c.Write(t, follow(b))
	end = pgtest.Probe(t, b).LSN
	pgtest.WaitFor(t, "the new timeline", func() bool { return pgtest.Probe(t, c).ReplayLSN >= end })

	unreachable := pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(pgtest.FreePort(t))}
	if err := c.Replication.AwaitRestartpoint(t.Context(), unreachable, 0); err == nil {
		t.Error("no checkpoint was requested from the primary")
	}
	primary := pg.Conninfo{"host": "127.0.0.1", "port": strconv.Itoa(b.Config.Port)}
	if err := c.Replication.AwaitRestartpoint(t.Context(), primary, 0); err != nil {
		t.Fatal(err)
	}
	if got := c.SQL(t, "SELECT timeline_id FROM pg_control_checkpoint()"); got != "2" {
		t.Errorf("the last restartpoint is on timeline %s", got)
	}
	for _, n := range []*pgtest.Node{b, c} {
		if err := n.Replication.AwaitRestartpoint(t.Context(), unreachable, 0); err != nil {
			t.Errorf("%s needs another checkpoint: %v", n.Config.Name, err)
		}
	}

	// On an idle primary, a checkpoint begins exactly at the end of the standby's previous backup.
	source, err := c.Replication.BackupSource(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Replication.AwaitRestartpoint(t.Context(), unreachable, source.Redo); err != nil {
		t.Errorf("a restartpoint at the earliest position was not accepted: %v", err)
	}
	if err := c.Replication.AwaitRestartpoint(t.Context(), unreachable, source.Redo+1); err == nil {
		t.Error("a restartpoint before the earliest position was accepted")
	}

	// A copy must not replay the creation of a tablespace. The servers share a host, so it is in their data directories.
	if pgtest.Major(t) < 15 {
		return
	}
	b.SQL(t, "ALTER ROLE CURRENT_USER SET allow_in_place_tablespaces = on")
	b.SQL(t, "CREATE TABLESPACE fast LOCATION ''")
	end = pgtest.Probe(t, b).LSN
	pgtest.WaitFor(t, "the tablespace", func() bool { return pgtest.Probe(t, c).ReplayLSN >= end })
	if err := c.Replication.AwaitRestartpoint(t.Context(), primary, 0); err != nil {
		t.Fatal(err)
	}
	if source, err = c.Replication.BackupSource(t.Context()); err != nil || source.Redo < end {
		t.Errorf("the last restartpoint begins at %s, before the tablespace's creation ended at %s: %v", source.Redo, end, err)
	}
}
