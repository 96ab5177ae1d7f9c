package standby_test

import (
	"os/exec"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

// copyOf returns a new node with the files of another one, as in a disk snapshot. All processes of the source are
// suspended in the meantime.
func copyOf(t *testing.T, n *pgtest.Node) *pgtest.Node {
	t.Helper()
	if postmaster := guard.Postmaster(n.DataDir()); postmaster != 0 {
		pgtest.Kill(t, postmaster, syscall.SIGSTOP) // so that it forks no more processes
		defer pgtest.Kill(t, postmaster, syscall.SIGCONT)
	}
	running, err := guard.Processes(n.DataDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range running {
		_ = syscall.Kill(p.PID, syscall.SIGSTOP) // it may have exited
		defer func() { _ = syscall.Kill(p.PID, syscall.SIGCONT) }()
	}
	c := pgtest.New(t, "c")
	if out, err := exec.Command("cp", "-a", n.DataDir(), c.DataDir()).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return c
}

// pg_rewind does nothing for a former primary on the source's timeline, so its WAL is compared instead.
func TestRewindOnTheSameTimelineComparesWAL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	a.SQL(t, "CREATE TABLE public.t AS SELECT 1 AS n")
	unchanged, crashed := copyOf(t, a), copyOf(t, a)
	a.MustStop(t)
	stopped := copyOf(t, a)
	a.MustStart(t).SQL(t, "INSERT INTO public.t VALUES (100)")
	for name, c := range map[string]*pgtest.Node{"after a crash": crashed, "without a checkpoint": stopped} {
		t.Run("diverged "+name, func(t *testing.T) {
			c.Write(t, pgtest.Files())
			c.MustStart(t).SQL(t, "INSERT INTO public.t VALUES (66)")
			pgtest.Crash(t, c)
			err := c.Rewind(t.Context(), rewindOptions(t, c, a))
			pgtest.WantError(t, err, standby.ErrRewindImpossible, "diverged WAL on the primary's timeline")
		})
	}
	if !pgtest.Inspect(t, unchanged).Copied {
		t.Error("the directory of another node is not reported as a copy")
	}
	rewind(t, unchanged, a)
	wantFollows(t, unchanged, a, 1)
}
