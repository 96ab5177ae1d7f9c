package recovery_test

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

func TestAWorkspaceReplaysMoreWALThanItsDiskLimit(t *testing.T) {
	testenv.Nightly(t)
	w := pgtest.NewArchivedPrimary(t)
	w.SQL(t, "CREATE TABLE public.t (n int)")
	w.BackUp(t)
	for i := range 160 { // segments of 4 MB
		w.SQL(t, "INSERT INTO public.t VALUES (1)")
		w.SQL(t, "SELECT pg_switch_wal()::text")
		if i%8 == 0 {
			w.SQL(t, "CHECKPOINT")
		}
	}
	w.SQL(t, "INSERT INTO public.t VALUES (1)")
	w.AwaitArchive(t)
	err := pgtest.New(t, "b").Recovery.WithWorkspace(t.Context(), 480*pg.MB, func(ctx context.Context, space *recovery.Workspace) error {
		// A download takes some time, in which restartpoints finish.
		options := recovery.RecoveryOptions{RestoreCommand: "sleep 0.03; " + w.RestoreCommand()}
		inside := pgtest.New(t, "copy", func(c *instance.Config) { c.DataDir = filepath.Join(space.Path(), "data") })
		if err := inside.PrepareStateDir(); err != nil {
			return err
		}
		_, err := inside.Recovery.StartCopy(ctx, recovery.CopyOptions{Fetch: w.Fetch, RecoveryOptions: options})
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
