package liveness

import (
	"sync"
	"time"
)

// flushInterval is the least time between two test writes of a DiskWatch.
const flushInterval = time.Second

// maxSlowWrites is the number of consecutive writes that may complete late before the disks count as slow, and no longer
// as stalled. Slow disks would otherwise postpone the replacement of a hung primary forever.
const maxSlowWrites = 3

// DiskWatch times test writes to disks while the primary does not respond. A restart cannot help a server that waits for
// its disk, and a failover cannot help if the standbys have stalled too.
//
// All times are readings of one monotonic clock (S5). The zero value has seen no stall. It is safe for concurrent use.
type DiskWatch struct {
	mu      sync.Mutex // guards the fields below
	pending bool
	// began is when the latest write began.
	began time.Time
	// recovered is when the latest overdue write ended.
	recovered time.Time
	// slowWrites counts the consecutive overdue writes that were completed.
	slowWrites int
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

// End records that the write has ended, whatever its result. completed is false if the caller has stopped waiting for it.
func (w *DiskWatch) End(now time.Time, lease time.Duration, completed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A write is overdue if it has taken half a lease. Writes that keep completing late show disks that are slow rather
	// than stalled, so slowWrites counts them for Stalled.
	overdue := w.isOverdue(now, lease)
	switch {
	case !overdue || !completed:
		w.slowWrites = 0
	case w.followsStall(lease):
		w.slowWrites++
	default:
		w.slowWrites = 1
	}
	if overdue {
		w.recovered = now
	}
	w.pending = false
}

// Stalled reports whether a write has been pending for half a lease. It remains true for a lease after the end of such a
// write, so that the server has its usual time to respond.
func (w *DiskWatch) Stalled(now time.Time, lease time.Duration) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.slowWrites >= maxSlowWrites && w.followsStall(lease) {
		return false // the disks are only slow
	}
	return w.isOverdue(now, lease) || now.Sub(w.recovered) < lease
}

func (w *DiskWatch) isOverdue(now time.Time, lease time.Duration) bool {
	return w.pending && now.Sub(w.began) >= lease/2
}

// followsStall reports whether the latest write began no later than a lease after the end of an overdue one.
func (w *DiskWatch) followsStall(lease time.Duration) bool { return w.began.Sub(w.recovered) <= lease }
