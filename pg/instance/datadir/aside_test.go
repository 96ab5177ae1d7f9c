package datadir_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRetiredDirectoryIsKept(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.NewPrimary(t)
	at := time.Date(2026, 11, 22, 1, 2, 3, 0, time.UTC)
	t.Run("not while a server is running", func(t *testing.T) {
		n.MustStart(t)
		_, err := n.Data.Kept.Retire(t.Context(), at, "removed")
		pgtest.WantError(t, err, datadir.ErrRunning)
		n.MustStop(t)
	})
	path, err := n.Data.Kept.Retire(t.Context(), at, "node a left")
	if err != nil {
		t.Fatal(err)
	}
	if want := n.DataDir() + ".ram-removed-20261122T010203Z"; path != want {
		t.Errorf("%s, want %s", path, want)
	}
	if m, _, _ := datadir.ReadMarker(sysuser.User{}, path); !strings.Contains(m.Removed, "node a left") {
		t.Errorf("got marker %+v, want the reason in Removed", m)
	}
	if got := pgtest.Inspect(t, n).State; got != pg.DirAbsent {
		t.Errorf("the data directory is %s, want absent", got)
	}
	if again, err := n.Data.Kept.Retire(t.Context(), at, "again"); again != "" || err != nil {
		t.Errorf("without a data directory: %q, %v", again, err)
	}
	if err := errors.Join(n.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil || !pgtest.HasGeneration(path, 1) {
		t.Errorf("%v; the directory is kept: %v", err, pgtest.HasGeneration(path, 1))
	}
}
