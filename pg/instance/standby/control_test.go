package standby_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestCloneRejectsTornControlFile(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimaryOf(t, 17) // the pinned release has pg.DefectTornControlFile
	b, o := pgtest.New(t, "b", pgtest.WithVersion(t, 17)), pgtest.CloneOptions(t, a)
	a.SQL(t, "SELECT pg_create_physical_replication_slot('"+o.Slot+"', true)::text")
	// The server sends the control file last, long after the first report of progress.
	o.MaxRate = 4 * pg.MB
	o.Progress = func(_, _ pg.Bytes) {
		if err := a.TearControlFile(); err != nil {
			t.Error(err)
		}
	}
	pgtest.WantError(t, b.Clone(t.Context(), o), nil, "the server sent a copy of global/pg_control with a wrong checksum")
	a.SQL(t, "CHECKPOINT")
	b.MustClone(t, a).MustStart(t)
}

func TestCheckpointRepairsControlFileOfRunningServer(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	if err := a.TearControlFile(); err != nil {
		t.Fatal(err)
	}
	_, err := a.Data.Inspect(t.Context())
	pgtest.WantError(t, err, pg.ErrControlDamaged, "run CHECKPOINT")
	if strings.Contains(err.Error(), "move it away") {
		t.Errorf("the advice would destroy a working server: %v", err)
	}
	a.SQL(t, "CHECKPOINT")
	pgtest.Inspect(t, a)
}
