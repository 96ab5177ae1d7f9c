package localpg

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

// stallWatch detects that a restore, verification or extraction makes no progress. It only reports that: the cause may
// pass, and the operator can cancel the work. The zero value watches nothing. It is safe for concurrent use.
type stallWatch struct {
	mu       sync.Mutex // guards the fields below
	position recovery.RecoveryProgress
	since    time.Time // when the position was reached; zero without work in progress
}

// record notes the position of the work, which may be the same as before.
func (w *stallWatch) record(p recovery.RecoveryProgress) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p != w.position || w.since.IsZero() {
		w.position, w.since = p, time.Now()
	}
}

// recordBytes is record for a phase that is measured in bytes.
func (w *stallWatch) recordBytes(phase string, done, total pg.Bytes) {
	w.record(recovery.RecoveryProgress{Phase: phase, Done: int64(done), Total: int64(total)})
}

// end notes that the work has ended.
func (w *stallWatch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Time{}
}

// stall returns nil unless the work has stalled.
func (w *stallWatch) stall() *state.Stall {
	w.mu.Lock()
	defer w.mu.Unlock()
	p, limit := w.position, coarseStallAfter
	transfers := p.Done < p.Total && p.Phase != recovery.PhaseIndexes
	if transfers || p.Phase == recovery.PhaseRecover {
		limit = stallAfter
	}
	if w.since.IsZero() || time.Since(w.since) < limit {
		return nil
	}
	return &state.Stall{For: time.Since(w.since), Phase: p.Phase, LSN: p.LSN}
}
