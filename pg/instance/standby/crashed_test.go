package standby_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
)

// crashReplicated crashes a at a moment at which b has all of its WAL, and promotes b.
func crashReplicated(t *testing.T, a, b *pgtest.Node) {
	t.Helper()
	pgtest.WaitFor(t, "a crash without WAL that the standby lacks", func() bool {
		a.SQL(t, "INSERT INTO public.t SELECT generate_series(1000, 2999)")
		b.AwaitReplay(t, a)
		pgtest.Crash(t, a)
		_, end, err := a.Data.WAL.End(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if end == pgtest.Probe(t, b).ReplayLSN {
			return true
		}
		a.MustStart(t) // a background process has written WAL at the last moment
		return false
	})
	failOver(t, a, b, func() {})
}

// rewindWithoutRecovery rewinds n, and requires that neither a recovery nor pg_rewind runs.
func rewindWithoutRecovery(t *testing.T, n, to *pgtest.Node) {
	t.Helper()
	n.OnStep = func(name string) {
		if name == "recovering" || name == "rewind recorded" {
			t.Errorf("the rewind has reached the step %q", name)
		}
	}
	rewind(t, n, to)
	n.OnStep = nil
}

func TestCrashedPrimaryThatHasNotDivergedRecoversAsAStandby(t *testing.T) {
	a, b := pgtest.Pair(t)
	crashReplicated(t, a, b)
	if !pgtest.Inspect(t, a).WasPrimary() {
		t.Fatal("the directory is not a primary's")
	}
	rewindWithoutRecovery(t, a, b)
	// The agent would kill a server that counts as a primary during its recovery.
	if got := pgtest.Inspect(t, a); got.WasPrimary() {
		t.Errorf("the directory is %+v, want a standby's", got)
	}
	if _, err := os.Stat(filepath.Join(a.DataDir(), "pg_replslot", "ram_b")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("its slot is still there: %v", err)
	}
	wantFollows(t, a, b, 1)
	pgtest.NoLeftovers(t, a)
}

// In each case, the server has run as a primary since its rewind, although it has a standby.signal.
func TestCrashedPrimaryThatRunsAgainNeedsAnotherRewind(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, run := range map[string]func(*testing.T, *pgtest.Node){
		"promoted": func(t *testing.T, a *pgtest.Node) {
			a.Write(t, pgtest.DetachedFiles())
			a.MustStart(t)
			pgtest.Promote(t, a)
		},
		"started as a primary": func(t *testing.T, a *pgtest.Node) {
			a.Write(t, pgtest.Files())
			a.MustStart(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			crashReplicated(t, a, b)
			rewindWithoutRecovery(t, a, b)
			run(t, a)
			a.SQL(t, "INSERT INTO public.t VALUES (66)")
			pgtest.Crash(t, a)
			a.Write(t, pgtest.DetachedFiles())
			if got := pgtest.Inspect(t, a); !got.WasPrimary() || got.RewoundForTerm != 0 {
				t.Errorf("the directory is %+v, want a primary's that is not rewound", got)
			}
		})
	}
}
