package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// Position is a position in the WAL of one system.
type Position = pg.Position

// Watermark records how far the primary of a term has written. A majority of the voters stores the watermark. It
// therefore survives when the disks of one host return to an earlier state, and reveals that they did. The zero
// Watermark belongs to no term.
type Watermark struct {
	Term uint64 `json:"term"`
	// Flushed is a position up to which the primary has flushed its WAL.
	Flushed Position `json:"flushed"`
	// Confirmed is a position up to which as many standbys as a commit needs have replayed; zero for none.
	Confirmed pg.LSN `json:"confirmed,omitempty"`
	// At is the leader's wall clock when the leader observed the positions. The time is used only to schedule the next
	// Watermark.
	At time.Time `json:"at"`
}

// PrimaryWatermark returns the watermark of the primary, or during a failover that of the old primary. It returns the
// zero Watermark if that node has not been observed to accept writes in its term.
func (r *Record) PrimaryWatermark() Watermark {
	term := r.Term
	if r.Failover != nil {
		term-- // the failover has begun the next term
	}
	if r.Watermark.Term != term {
		return Watermark{}
	}
	return r.Watermark
}

// NeverHad reports whether a timeline is certainly later than that of every primary of the cluster. The first timeline
// of an adopted or restored cluster is known only from a watermark, so the result is false until there is one.
func (r *Record) NeverHad(t pg.Timeline) bool {
	observed := r.PrimaryWatermark().Flushed.Timeline
	return observed != 0 && t > max(observed, r.Timeline)
}

// setWatermark stores the watermark of the current primary. It rejects one of another term, and any during a failover.
func (r *Record) setWatermark(w Watermark) error {
	if w.Term != r.Term || r.Failover != nil {
		return fmt.Errorf("%w: the watermark belongs to the primary of term %d", ErrStale, w.Term)
	}
	r.Watermark = w
	return nil
}
