package standby_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
)

// ramd may die before it has observed a new directory, so the marker alone must show that a server has run since.
func TestTheMarkerOfANewCloneShowsItsFirstStart(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b", func(c *instance.Config) { c.RecordsStarts = func() bool { return true } })
	o := pgtest.CloneOptions(t, a)
	o.Slot, o.Files = "", pgtest.StandbyFiles(a, "")
	if err := b.Clone(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	marker, _, err := datadir.ReadMarker(b.SystemUser(), b.DataDir())
	if err != nil {
		t.Fatal(err)
	}
	if start, err := b.Data.LastStart(); err != nil || start != marker.TrustedStart {
		t.Errorf("before a start, LastStart() = %d, %v; want the marker's %d", start, err, marker.TrustedStart)
	}

	b.MustStart(t).MustStop(t)
	if err := os.Remove(filepath.Join(b.DataDir(), "postmaster.opts")); err != nil {
		t.Fatal(err)
	}
	if start, err := b.Data.LastStart(); err != nil || start == marker.TrustedStart {
		t.Errorf("after a start, LastStart() = %d, %v; want another value than the marker's", start, err)
	}
}
