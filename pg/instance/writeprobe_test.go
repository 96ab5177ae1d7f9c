package instance_test

import (
	"context"
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

func writeProbe(t *testing.T, n *pgtest.Node, within time.Duration) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	return n.Monitor.WriteProbe(ctx)
}

func TestWriteProbe(t *testing.T) {
	a, b := pgtest.Pair(t)
	for name, n := range map[string]*pgtest.Node{"primary": a, "standby": b} {
		t.Run(name, func(t *testing.T) {
			before := pgtest.Probe(t, n).LSN
			if err := writeProbe(t, n, 2*time.Minute); err != nil {
				t.Fatal(err)
			}
			if n == a && pgtest.Probe(t, n).LSN <= before {
				t.Error("no WAL was flushed")
			}
		})
	}
	t.Run("a flush of the disks leaves no files", func(t *testing.T) {
		if err := a.Monitor.FlushDisks(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, dir := range []string{".", "pg_wal"} {
			if left, _ := filepath.Glob(filepath.Join(a.DataDir(), dir, "pgsql_tmp*")); len(left) != 0 {
				t.Errorf("%q remains", left)
			}
		}
	})
	t.Run("commits on an idle server only after a client has", func(t *testing.T) {
		commits := func() bool {
			const counter = "SELECT age('3'::xid)::text"
			before := a.SQL(t, counter)
			a.AgeWrites()
			if err := writeProbe(t, a, 2*time.Minute); err != nil {
				t.Fatal(err)
			}
			return a.SQL(t, counter) != before
		}
		pgtest.WaitFor(t, "a probe without a commit", func() bool { return !commits() })
		a.SQL(t, "SELECT txid_current()::text")
		if !commits() {
			t.Error("the probe has not committed")
		}
	})
	t.Run("does not wait for a standby", func(t *testing.T) {
		a.Write(t, pgtest.Files("synchronous_standby_names = 'nobody'"))
		pgtest.WaitFor(t, "the setting", func() bool {
			return pgtest.Probe(t, a, "synchronous_standby_names").Settings["synchronous_standby_names"] == "nobody"
		})
		if err := writeProbe(t, a, 2*time.Minute); err != nil {
			t.Error(err)
		}
	})
	t.Run("is not blocked by a running probe", func(t *testing.T) {
		defer a.BlockProbes()()
		if err := writeProbe(t, a, 2*time.Minute); err != nil {
			t.Error(err)
		}
	})
	t.Run("a hung postmaster is detected although existing sessions work", func(t *testing.T) {
		pgtest.Probe(t, a)
		pid := a.Guard().Last().PID
		pgtest.Kill(t, pid, syscall.SIGSTOP)
		defer pgtest.Kill(t, pid, syscall.SIGCONT)
		if got := pgtest.Probe(t, a).State; got != pg.ServerRunning {
			t.Errorf("with the cached session, the server is %s", got)
		}
		if err := writeProbe(t, a, 200*time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%v, want context.DeadlineExceeded", err)
		}
	})
	t.Run("a suspended backend of ramd is no hung server", func(t *testing.T) {
		pgtest.Probe(t, a)
		pid := int(a.Monitor.SessionPID())
		pgtest.Kill(t, pid, syscall.SIGSTOP)
		defer pgtest.Kill(t, pid, syscall.SIGCONT)
		if got := pgtest.Probe(t, a).State; got != pg.ServerRunning {
			t.Errorf("the server is %s, want running", got)
		}
	})
	t.Run("a hung commit is detected although sessions respond", func(t *testing.T) {
		// commit_delay delays each commit right before it is flushed, like a slow disk.
		a.Write(t, pgtest.Files("commit_delay = 100000", "commit_siblings = 0", "fsync = on"))
		pgtest.WaitFor(t, "the setting", func() bool { return pgtest.Probe(t, a, "commit_delay").Settings["commit_delay"] != "0" })
		if got := pgtest.Probe(t, a).State; got != pg.ServerRunning {
			t.Errorf("the server is %s, want running", got)
		}
		pgtest.WaitFor(t, "a probe that misses its deadline", func() bool {
			begun := time.Now()
			err := writeProbe(t, a, 80*time.Millisecond)
			if err == nil && time.Since(begun) >= 100*time.Millisecond {
				return false // this process stalled, and saw the commit before the deadline
			}
			pgtest.WantError(t, err, context.DeadlineExceeded)
			return true
		})
		if err := writeProbe(t, a, 2*time.Minute); err != nil {
			t.Error(err)
		}
	})
	t.Run("a server that is down", func(t *testing.T) {
		if got := b.Monitor.Ping(t.Context()); got != pg.ServerRunning {
			t.Errorf("before the stop the server is %s", got)
		}
		b.MustStop(t)
		if got := b.Monitor.Ping(t.Context()); got != pg.ServerStopped {
			t.Errorf("after the stop the server is %s", got)
		}
		pgtest.WantError(t, writeProbe(t, b, time.Second), nil, "write probe")
	})
	t.Run("a server that has exited during a probe is not starting", func(t *testing.T) {
		b.MustStop(t)
		for _, failure := range []error{syscall.ENOENT, &pgconn.PgError{Code: "57P03"}} {
			if got, err := b.ClassifyFailure(t.Context(), failure); got != pg.ServerStopping || err != nil {
				t.Errorf("after %v: got %s, %v, want %s", failure, got, err, pg.ServerStopping)
			}
		}
	})
}

func TestLeasedServer(t *testing.T) {
	n := pgtest.NewPrimary(t)
	pgtest.WantError(t, n.Process.Renew(t.Context(), 1, time.Minute, guard.Policy{}), guard.ErrNotRunning)
	if got, is := n.Process.Lease(); is {
		t.Errorf("a stopped server has the lease %+v", got)
	}
	if err := n.Process.Start(t.Context(), instance.StartOptions{Lease: time.Minute, Term: 3}); err != nil {
		t.Fatal(err)
	}
	if got, is := n.Process.Lease(); !is || got.Term != 3 || got.Left > time.Minute {
		t.Errorf("the server was started with the lease %+v, %t", got, is)
	}
	if err := n.History.RecordStart(3, 0); err != nil {
		t.Fatal(err)
	}
	if _, promoted, err := n.History.LastStart(); promoted != n.Guard().Last().PID || err != nil {
		t.Errorf("the running server was not recorded: %d, %v", promoted, err)
	}
	pgtest.WantError(t, n.Process.Renew(t.Context(), 2, time.Minute, guard.Policy{}), guard.ErrStaleTerm)
	pgtest.WaitFor(t, "a short renewal that arrives in time", func() bool {
		err := n.Process.Renew(t.Context(), 4, 200*time.Millisecond, guard.Policy{})
		if err != nil && !errors.Is(err, guard.ErrLate) {
			t.Fatal(err)
		}
		return err == nil
	})
	pgtest.WaitClosed(t, "the server to exit", n.Process.Exited())
	if exit, err := n.Process.Exit(); err != nil || exit.Requested != "lease" {
		t.Errorf("Exit returned %+v, %v; want a stop because the lease expired", exit, err)
	}
}

func TestRecordStart(t *testing.T) {
	n := pgtest.New(t, "a")
	if got, _, err := n.History.LastStart(); got != 0 || err != nil {
		t.Errorf("before the first start: %d, %v", got, err)
	}
	for _, serial := range []uint64{7, 1<<63 + 1, 3} {
		if err := n.History.RecordStart(serial, 0); err != nil {
			t.Fatal(err)
		}
		if got, promoted, err := pgtest.Open(t, n.Config).History.LastStart(); got != serial || promoted != 0 || err != nil {
			t.Errorf("%d, promoted %d, %v; want %d", got, promoted, err, serial)
		}
	}
}
