package instance_test

import (
	"context"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestStopKillsTheRemainingProcessesIfTheGuardDies(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimary(t)
	n.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	server := n.Guard().Last()
	stopProcess(t, n, "checkpointer") // the shutdown cannot finish
	stopped := make(chan error, 1)
	go func() { stopped <- n.Process.Stop(t.Context(), guard.Fast, 0) }()
	pgtest.WaitFor(t, "the shutdown to begin", func() bool { return n.PostmasterPID().Status == "stopping" })

	pgtest.Kill(t, server.PID, syscall.SIGSTOP) // so that it does not stop its children when the guard dies
	pgtest.Kill(t, server.GuardPID, syscall.SIGKILL)
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if left := pgtest.Processes(t, n); left != 0 {
		t.Fatalf("%d processes remain", left)
	}
	if got := pgtest.Rows(t, n.MustStart(t)); got != "1" {
		t.Errorf("got the rows %q after a restart, want 1", got)
	}
}

func TestCanceledStopKillsAPrivateServer(t *testing.T) {
	n := pgtest.NewPrimary(t)
	s := private.Start(private.Options{
		Programs: n.Programs, DataDir: n.DataDir(), SocketDir: n.DataDir(), Port: n.Config.Port,
	})
	defer s.Kill()
	if err := s.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	pgtest.Kill(t, guard.Postmaster(n.DataDir()), syscall.SIGSTOP) // the shutdown cannot finish
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	pgtest.WantError(t, s.Stop(canceled), context.Canceled)
	if left := pgtest.Processes(t, n); left != 0 {
		t.Errorf("%d processes remain", left)
	}
	if left, _ := filepath.Glob(filepath.Join(n.DataDir(), ".s.PGSQL.*")); len(left) != 0 {
		t.Errorf("the socket remains: %q", left)
	}
}
