package instance_test

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

// If a standby receives the last WAL slowly, the primary's WAL sender keeps running. The switchover need not wait for
// it.
func TestSwitchoverShutdownReturnsBeforeWALSenderExits(t *testing.T) {
	a, b := pgtest.Pair(t)
	startWriter(t, a)
	receiver := readWALReaders(t, b).Receiver
	if !guard.Signal(b.DataDir(), receiver, syscall.SIGSTOP) {
		t.Fatal("the walreceiver cannot be stopped")
	}
	t.Cleanup(func() { guard.Signal(b.DataDir(), receiver, syscall.SIGCONT) })
	if err := a.Replication.ShutDownForSwitchover(t.Context(), time.Minute); err != nil {
		t.Fatal(err)
	}
	if s, d := pgtest.Probe(t, a), pgtest.Inspect(t, a); s.State != pg.ServerStopping || d.ControlState != "shut down" {
		t.Errorf("the server is %s, and the control state is %q", s.State, d.ControlState)
	}
	if conn, err := a.Session().Connect(t.Context()); err == nil {
		conn.Close(context.Background())
		t.Error("the server accepts a client")
	}
	last := pgtest.Inspect(t, a).Checkpoint
	guard.Signal(b.DataDir(), receiver, syscall.SIGCONT)
	if err := b.Replication.CatchUpTo(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	b.Write(t, pgtest.DetachedFiles())
	if end := pgtest.Detach(t, b); end.LSN <= last {
		t.Errorf("the standby ends at %s, the last record begins at %s", end.LSN, last)
	}
	pgtest.WaitClosed(t, "the old primary to exit", a.Process.Exited())

	if err := b.Replication.CatchUpTo(t.Context(), last+pg.LSN(pg.GB)); err != nil {
		t.Errorf("for WAL that is no longer sent: %v", err)
	}
}

func TestSwitchoverShutdownOfStoppedServer(t *testing.T) {
	if err := pgtest.NewPrimary(t).Replication.ShutDownForSwitchover(t.Context(), time.Minute); err != nil {
		t.Error(err)
	}
}

// During a long checkpoint, clients dirty more pages.
func TestPrepareShutdownRepeatsSlowCheckpoint(t *testing.T) {
	a := pgtest.StartPrimary(t, "log_checkpoints = on")
	checkpoints := func() int {
		text, err := os.ReadFile(a.LogFile())
		if err != nil {
			t.Fatal(err)
		}
		return strings.Count(string(text), "checkpoint complete")
	}
	before := checkpoints()
	checkpointer := stopProcess(t, a, "checkpointer")
	prepared := make(chan error, 1)
	go func() { prepared <- a.Replication.PrepareShutdown(t.Context(), time.Minute) }()
	pgtest.WaitFor(t, "the first checkpoint", func() bool {
		return a.SQL(t, "SELECT count(*) FROM pg_stat_activity WHERE query = 'CHECKPOINT' AND state = 'active'") == "1"
	})
	time.Sleep(600 * time.Millisecond)
	pgtest.Kill(t, checkpointer, syscall.SIGCONT)
	if err := <-prepared; err != nil {
		t.Fatal(err)
	}
	pgtest.WaitFor(t, "two checkpoints in the log", func() bool { return checkpoints() >= before+2 })
}

// stopProcess suspends the process of a backend type until the test ends, and returns its process ID.
func stopProcess(t *testing.T, n *pgtest.Node, backendType string) int {
	t.Helper()
	pid, err := strconv.Atoi(n.SQL(t, "SELECT pid FROM pg_stat_activity WHERE backend_type = '"+backendType+"'"))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Kill(t, pid, syscall.SIGSTOP)
	t.Cleanup(func() { guard.Signal(n.DataDir(), pid, syscall.SIGCONT) })
	return pid
}

func TestPrepareShutdownReportsAStalledCheckpoint(t *testing.T) {
	a := pgtest.StartPrimary(t)
	stopProcess(t, a, "checkpointer")
	pgtest.WaitFor(t, "a login that ends within the timeout", func() bool {
		return errors.Is(a.Replication.PrepareShutdown(t.Context(), time.Second), instance.ErrCheckpoint)
	})
	a.SQL(t, "CREATE TABLE public.still_writable ()")
}

func TestSlowShutdownCheckpointOutlastsItsTimeoutAndTheLease(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	const limit = 5 * time.Second
	a := pgtest.StartPrimary(t, "shared_buffers = '512MB'", "bgwriter_lru_maxpages = 0")
	a.SQL(t, "CREATE TABLE public.wide (filler char(900)) WITH (fillfactor = 10, autovacuum_enabled = off)")
	a.SQL(t, "INSERT INTO public.wide SELECT '' FROM generate_series(1, 50000)")
	checkpointer := stopProcess(t, a, "checkpointer")
	if err := a.Process.Renew(t.Context(), 1, limit, guard.Policy{}); err != nil {
		t.Fatal(err)
	}
	stopped := make(chan error, 1)
	go func() { stopped <- a.Process.Stop(t.Context(), guard.Fast, limit) }()

	// Imitate a slow disk: the checkpointer runs for about a millisecond at a time.
	for began := time.Now(); time.Since(began) < limit*3/2; time.Sleep(200 * time.Millisecond) {
		guard.Signal(a.DataDir(), checkpointer, syscall.SIGCONT)
		time.Sleep(time.Millisecond)
		guard.Signal(a.DataDir(), checkpointer, syscall.SIGSTOP)
	}
	guard.Signal(a.DataDir(), checkpointer, syscall.SIGCONT)
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if state := pgtest.Inspect(t, a).ControlState; state != "shut down" {
		t.Errorf("the control file shows %q, want a clean shutdown", state)
	}
}
