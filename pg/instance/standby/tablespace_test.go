package standby_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestCloneOfTablespaces(t *testing.T) {
	a := pgtest.NewArchivedPrimary(t)
	first := a.WithTablespace(t, "first")
	a.SQL(t, "CREATE TABLE public.t TABLESPACE first AS SELECT 1 AS n")
	if err := a.Slots.CreateSlot(t.Context(), "ram_b"); err != nil {
		t.Fatal(err)
	}
	b := pgtest.New(t, "b")
	// clone returns the directory of the tablespace.
	clone := func(generation uint64) string {
		t.Helper()
		o := pgtest.CloneOptions(t, a.Node)
		o.Generation = generation
		if err := b.Clone(t.Context(), o); err != nil {
			t.Fatal(err)
		}
		links, err := datadir.TablespaceLinks(sysuser.User{}, b.DataDir())
		if err != nil || len(links) != 1 {
			t.Fatal(links, err)
		}
		b.MustStart(t)
		if got := pgtest.Rows(t, b); got != "1" {
			t.Errorf("got rows %q, want 1", got)
		}
		b.MustStop(t)
		return slices.Collect(maps.Values(links))[0]
	}
	second, third := clone(2), ""
	t.Run("a tablespace is cloned beside another server's directory", func(t *testing.T) {
		if want := first + ".ram-b-2"; second != want {
			t.Errorf("the tablespace is in %s, want %s", second, want)
		}
	})
	t.Run("a re-clone uses a new tablespace directory, and the replaced one is removed with its data directory", func(t *testing.T) {
		o := pgtest.CloneOptions(t, a.Node)
		o.Generation = 3
		pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o, DieAt: "new directory built"})
		third = clone(3)
		if want := first + ".ram-b-3"; third != want {
			t.Errorf("the tablespace is in %s, want %s", third, want)
		}
		if err := b.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{}); err != nil {
			t.Fatal(err)
		}
		left, _ := filepath.Glob(first + "*")
		if diff := cmp.Diff([]string{first, third}, left); diff != "" {
			t.Errorf("tablespaces:\n%s", diff)
		}
	})
	t.Run("other servers' tablespaces are kept", func(t *testing.T) {
		if got := a.SQL(t, "SELECT n::text FROM public.t"); got != "1" {
			t.Errorf("the source has rows %q, want 1", got)
		}
		b.MustStart(t)
		if got := pgtest.Rows(t, b); got != "1" {
			t.Errorf("got rows %q, want 1", got)
		}
	})
}

// PostgreSQL starts without the files of a tablespace, and its replay creates those that it needs.
func TestDirectoryWithoutItsTablespaceIsNotUsed(t *testing.T) {
	n := pgtest.NewArchivedPrimary(t)
	disk := n.WithTablespace(t, "disk")
	n.MustStop(t)
	pgtest.Inspect(t, n.Node)
	if err := os.Rename(disk, disk+".unmounted"); err != nil {
		t.Fatal(err)
	}
	_, err := n.Data.Inspect(t.Context())
	pgtest.WantError(t, err, datadir.ErrTablespaceMissing, "mount its disk")
	if n.Data.IsReplaceableDamage(err, n.Data.OwnGeneration()) {
		t.Error("a clone may replace the data directory without a request")
	}
	if err := os.Rename(disk+".unmounted", disk); err != nil {
		t.Fatal(err)
	}
	pgtest.Inspect(t, n.Node)
}
