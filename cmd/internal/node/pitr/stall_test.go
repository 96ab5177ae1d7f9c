package pitr

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg/instance/recovery"
)

func TestStallIsReported(t *testing.T) {
	for rule, test := range map[string]struct {
		position recovery.RecoveryProgress
		after    time.Duration
	}{
		"replay":     {recovery.RecoveryProgress{Phase: recovery.PhaseRecover, LSN: 1}, stallAfter},
		"a transfer": {recovery.RecoveryProgress{Phase: recovery.PhaseFetch, Done: 1, Total: 2}, stallAfter},
		"an index":   {recovery.RecoveryProgress{Phase: recovery.PhaseIndexes, Done: 1, Total: 2}, coarseStallAfter},
	} {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var w StallWatch
				w.Record(test.position)
				time.Sleep(test.after - time.Second)
				if s := w.Stall(); s != nil {
					t.Errorf("reported too early: %v", s)
				}
				w.Record(test.position) // the same position is no progress
				time.Sleep(time.Second)
				if s := w.Stall(); s == nil || s.LSN != test.position.LSN {
					t.Errorf("got %v, want a stall at %v", s, test.position)
				}
				test.position.Done++
				if w.Record(test.position); w.Stall() != nil {
					t.Error("still reported after progress")
				}
			})
		})
	}
}
