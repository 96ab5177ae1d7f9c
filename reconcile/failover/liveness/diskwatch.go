package liveness

import (
	"sync"
	"time"
)

// flushInterval is the least time between two test writes of a DiskWatch.
const flushInterval = time.Second

// DiskWatch times test writes to disks while the primary does not respond. A restart cannot help a server that waits for
// its disk, and a failover cannot help if the disks of the standbys have stalled too.
//
// All times are readings of one monotonic clock (S5). The zero value has seen no stall. It is safe for concurrent use.
type DiskWatch struct {
	mu      sync.Mutex // guards the fields below
	pending bool
	// began is when the latest write began, and recovered when the latest one that had stalled ended.
	began, recovered time.Time
}

// Begin reports whether a write is due. If so, the caller must perform it, and then call End.
func (w *DiskWatch) Begin(now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending || now.Sub(w.began) < flushInterval {
		return false
	}
	w.pending = true
	w.began = now
	return true
}

// End records that the write has ended, whatever its result.
func (w *DiskWatch) End(now time.Time, lease time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isOverdue(now, lease) {
		w.recovered = now
	}
	w.pending = false
}

// Stalled reports whether a write has been pending for half a lease. It remains true for a lease after the end of such a
// write, so that the server has its usual time to respond.
func (w *DiskWatch) Stalled(now time.Time, lease time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.isOverdue(now, lease) || now.Sub(w.recovered) < lease
}

func (w *DiskWatch) isOverdue(now time.Time, lease time.Duration) bool {
	return w.pending && now.Sub(w.began) >= lease/2
}
