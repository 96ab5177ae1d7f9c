package pitr

import (
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// stallAfter is how long the position of WAL replay or of a transfer may stand still before that is reported.
	stallAfter = 30 * time.Second
	// coarseStallAfter applies to phases with few or long steps, such as the check of one large index.
	coarseStallAfter = 15 * time.Minute
)

// StallWatch detects that a restore or a job makes no progress. It only reports that: the cause may
// pass, and the operator can cancel the work. The zero value watches nothing. It is safe for concurrent use.
type StallWatch struct {
	mu       sync.Mutex // guards the fields below
	position recovery.RecoveryProgress
	since    time.Time // when the position was reached; zero without work in progress
}

// Record notes the position of the work, which may be the same as before.
func (w *StallWatch) Record(p recovery.RecoveryProgress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p != w.position || w.since.IsZero() {
		w.position, w.since = p, time.Now()
	}
}

// RecordBytes is Record for a phase that is measured in bytes.
func (w *StallWatch) RecordBytes(phase string, done, total pg.Bytes) {
	w.Record(recovery.RecoveryProgress{Phase: phase, Done: int64(done), Total: int64(total)})
}

// End notes that the work has ended.
func (w *StallWatch) End() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Time{}
}

// Stall returns nil unless the work has stalled.
func (w *StallWatch) Stall() *state.Stall {
	w.mu.Lock()
	defer w.mu.Unlock()
	p, limit := w.position, coarseStallAfter
	// The short limit applies to work that advances steadily: a transfer, and replay before its final checkpoint.
	transfers := p.Done < p.Total && p.Phase != recovery.PhaseIndexes
	if transfers || p.Phase == recovery.PhaseRecover && !p.Replayed {
		limit = stallAfter
	}
	if w.since.IsZero() || time.Since(w.since) < limit {
		return nil
	}
	return &state.Stall{For: time.Since(w.since), Phase: p.Phase, LSN: p.LSN}
}
