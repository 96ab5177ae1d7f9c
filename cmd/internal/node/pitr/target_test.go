package pitr

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRestoreWaitsForTheLastWAL(t *testing.T) {
	const end = 300
	gap, latest := []wal.Gap{{}}, state.RecoveryTarget{}
	type windows map[time.Duration]wal.RecoveryWindow // by the time at which each appears
	for name, c := range map[string]struct {
		target  state.RecoveryTarget
		windows windows
		want    time.Duration
	}{
		"already archived":      {latest, windows{0: {To: end}}, 0},
		"never archived":        {latest, windows{0: {To: 100}}, archiveTimeout},
		"a permanent gap":       {latest, windows{0: {To: 100, Gaps: gap}}, archiveTimeout},
		"a gap that closes":     {latest, windows{0: {To: 100, Gaps: gap}, 40 * time.Second: {To: end}}, 40 * time.Second},
		"a gap before a target": {state.RecoveryTarget{LSN: 200}, windows{0: {To: 100, Gaps: gap}, time.Second: {To: end}}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var current wal.RecoveryWindow
				source := state.RestoreSource{Target: c.target, ArchivedUpTo: end}
				err := awaitWindow(t.Context(), source, func() (wal.RecoveryWindow, error) {
					if next, ok := c.windows[time.Since(start)]; ok {
						current = next
					}
					return current, nil
				})
				if got := time.Since(start); err != nil || got != c.want {
					t.Errorf("waited for %s with the error %v, want %s", got, err, c.want)
				}
			})
		})
	}
}
