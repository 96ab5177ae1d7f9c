package localpg

import (
	"context"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestAServerIsKilledOnlyIfItsShutdownIsStuck(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	var m Manager
	n := pgtest.StartPrimary(t)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	m.killIfStuck(canceled, n.Instance, time.Hour)
	n.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n") // the server still runs

	checkpointer, err := strconv.Atoi(n.SQL(t, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Kill(t, checkpointer, syscall.SIGSTOP)
	stopped := make(chan error, 1)
	go func() { stopped <- n.Process.Stop(t.Context(), guard.Fast, 0) }()
	pgtest.WaitFor(t, "the shutdown to begin", func() bool {
		return datadir.ReadPostmasterPID(n.SystemUser(), n.DataDir()).Status == "stopping"
	})
	m.killIfStuck(t.Context(), n.Instance, 200*time.Millisecond)
	if left := pgtest.Processes(t, n); left != 0 {
		t.Fatalf("%d processes remain", left)
	}
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	if got := pgtest.Rows(t, n.MustStart(t)); got != "1" {
		t.Errorf("got the rows %q after a restart, want 1", got)
	}
}
