package standby_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/pg/pgtest"
)

// tearingStream keeps the control file of the source torn while a clone is received.
type tearingStream struct {
	io.ReadWriteCloser
	source *pgtest.Node
}

func (s tearingStream) Read(p []byte) (int, error) {
	if err := s.source.TearControlFile(); err != nil {
		return 0, err
	}
	return s.ReadWriteCloser.Read(p)
}

func TestCloneRejectsTornControlFile(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimaryOf(t, 17) // the pinned release has pg.DefectTornControlFile
	b, o := pgtest.New(t, "b", pgtest.WithVersion(t, 17)), pgtest.CloneOptions(t, a)
	a.SQL(t, "SELECT pg_create_physical_replication_slot('"+o.Slot+"', true)::text")
	connect := o.Connect
	o.Connect = func(ctx context.Context, r delta.Request) (io.ReadWriteCloser, error) {
		stream, err := connect(ctx, r)
		return tearingStream{stream, a}, err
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
