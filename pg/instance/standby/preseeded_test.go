package standby_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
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

// requestedCheckpoints returns the number of CHECKPOINT statements that a server has logged, as it does from version 15.
func requestedCheckpoints(t *testing.T, n *pgtest.Node) int {
	t.Helper()
	log, err := os.ReadFile(n.LogFile())
	if err != nil {
		t.Fatal(err)
	}
	return strings.Count(string(log), "force wait")
}

func TestPreseededSnapshotBecomesStandby(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, test := range map[string]func(t *testing.T, a, b *pgtest.Node) (c, primary *pgtest.Node){
		"a snapshot": func(t *testing.T, a, b *pgtest.Node) (c, primary *pgtest.Node) {
			for range 24 { // make PostgreSQL recycle old segments under future names
				a.SQL(t, "INSERT INTO public.t VALUES (50)")
				a.SQL(t, "SELECT pg_switch_wal()")
			}
			a.SQL(t, "CHECKPOINT")
			a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)")
			return copyOf(t, a), a
		},
		"a snapshot from before a failover": func(t *testing.T, a, b *pgtest.Node) (c, primary *pgtest.Node) {
			a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 9999)")
			c = copyOf(t, a)
			a.SQL(t, "INSERT INTO public.t VALUES (50)")
			end := pgtest.Probe(t, a).LSN
			pgtest.WaitFor(t, "WAL at the standby", func() bool { return pgtest.Probe(t, b).ReplayLSN >= end })
			failOver(t, a, b, func() { pgtest.Crash(t, a) })
			return c, b
		},
		"the files of a stopped server": func(t *testing.T, a, b *pgtest.Node) (c, primary *pgtest.Node) {
			a.MustStop(t)
			c = copyOf(t, a)
			return c, a.MustStart(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			c, primary := test(t, a, b)
			found := pgtest.Inspect(t, c)
			if !found.Copied || !found.WasPrimary() || found.NextWAL == 0 || found.NextWAL > pgtest.Probe(t, primary).LSN {
				t.Fatalf("the copy is classified as %+v", found)
			}
			primary.SQL(t, "INSERT INTO public.t VALUES (100)")
			if primary == a {
				b.MustStop(t) // the copy uses its slot
			}
			before := requestedCheckpoints(t, primary)
			if err := c.UsePreseeded(t.Context(), rewindOptions(t, c, primary)); err != nil {
				t.Fatal(err)
			}
			if requestedCheckpoints(t, primary) != before {
				t.Error("a checkpoint was requested, which may remove the WAL of the snapshot")
			}
			wantFollows(t, c, primary, 1)
			if pgtest.Inspect(t, c).Copied {
				t.Error("the directory is still marked as a copy")
			}
		})
	}
}

func TestDivergedPreseededDirectoryIsRejected(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	writeTo := func(t *testing.T, c *pgtest.Node) {
		t.Helper()
		c.Write(t, pgtest.Files())
		c.MustStart(t)
		c.SQL(t, "INSERT INTO public.t VALUES (66)")
		pgtest.Crash(t, c)
	}
	for name, test := range map[string]struct {
		copy    func(t *testing.T, a *pgtest.Node) *pgtest.Node
		message string
	}{
		"a snapshot": {func(t *testing.T, a *pgtest.Node) *pgtest.Node {
			c := copyOf(t, a)
			writeTo(t, c)
			return c
		}, "WAL that the primary lacks"},
		"the files of a stopped server, without another checkpoint": {func(t *testing.T, a *pgtest.Node) *pgtest.Node {
			a.MustStop(t)
			c := copyOf(t, a)
			writeTo(t, c)
			a.MustStart(t)
			return c
		}, "WAL that the primary lacks"},
		"a snapshot whose pg_wal is the primary's": {func(t *testing.T, a *pgtest.Node) *pgtest.Node {
			c := copyOf(t, a)
			wal := filepath.Join(c.DataDir(), "pg_wal")
			if err := c.Programs.User.RemoveAll(wal); err != nil {
				t.Fatal(err)
			}
			if err := c.Programs.User.Symlink(filepath.Join(a.DataDir(), "pg_wal"), wal); err != nil {
				t.Fatal(err)
			}
			return c
		}, "which the server in"},
		"a snapshot whose tablespace is the primary's": {func(t *testing.T, a *pgtest.Node) *pgtest.Node {
			location := filepath.Join(a.Dir, "tablespace")
			if err := a.Programs.User.MakeDir(location); err != nil {
				t.Fatal(err)
			}
			a.SQL(t, "CREATE TABLESPACE other LOCATION '"+location+"'")
			return copyOf(t, a)
		}, "another server on this host uses its tablespace"},
	} {
		t.Run(name, func(t *testing.T) {
			a, _ := pgtest.Pair(t)
			c := test.copy(t, a)
			a.SQL(t, "INSERT INTO public.t VALUES (100)")
			before := pgtest.Inspect(t, c)
			pgtest.WantError(t, c.UsePreseeded(t.Context(), rewindOptions(t, c, a)), standby.ErrPreseededUnusable, test.message)
			if after := pgtest.Inspect(t, c); after != before || !after.Copied || after.Standby {
				t.Errorf("the directory was modified: %+v, %+v", before, after)
			}
		})
	}
}

func TestPreseededDirectoryWithoutWritesBecomesStandby(t *testing.T) {
	for name, copy := range map[string]func(t *testing.T, a, b *pgtest.Node) *pgtest.Node{
		"a snapshot of a standby": func(t *testing.T, _, b *pgtest.Node) *pgtest.Node { return copyOf(t, b) },
		"a base backup that would start as a second primary": func(t *testing.T, a, _ *pgtest.Node) *pgtest.Node {
			c := pgtest.New(t, "c")
			o := pgtest.CloneOptions(t, a)
			o.Slot = ""
			if err := c.Clone(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{datadir.StandbySignal, datadir.MarkerFile} {
				if err := c.Programs.User.Remove(filepath.Join(c.DataDir(), name)); err != nil {
					t.Fatal(err)
				}
			}
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			c := copy(t, a, b)
			if found := pgtest.Inspect(t, c); !found.Copied || found.WasPrimary() || found.NextWAL == 0 {
				t.Fatalf("the copy is classified as %+v", found)
			}
			b.MustStop(t) // the copy uses its slot
			o := rewindOptions(t, c, a)
			o.Source, o.Generation = pg.Conninfo{"host": "127.0.0.1", "port": "1"}, 4 // no connection is needed
			if err := c.UsePreseeded(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			if found := pgtest.Inspect(t, c); found.Copied || !found.Standby || found.Generation != 4 {
				t.Errorf("the data directory is %+v, want this node's standby of generation 4", found)
			}
			c.SetUpstream(t, a)
			c.MustStart(t)
			pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, c).Receiver.Streaming() })
		})
	}
}
