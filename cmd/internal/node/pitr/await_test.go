package pitr

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

func TestARestoreWaitsForASlowArchiveWhileItAdvances(t *testing.T) {
	const needed = 20
	for _, stopsAt := range []pg.LSN{needed, needed / 2} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var archived pg.LSN
			err := awaitWindow(t.Context(), state.RestoreSource{ArchivedUpTo: needed}, func() (wal.RecoveryWindow, error) {
				archived = min(stopsAt, pg.LSN(time.Since(began)/(archiveTimeout/2)))
				return wal.RecoveryWindow{To: archived}, nil
			})
			if err != nil || archived != stopsAt {
				t.Errorf("the wait has ended at %s with %v, want %s and no error", archived, err, stopsAt)
			}
		})
	}
}
