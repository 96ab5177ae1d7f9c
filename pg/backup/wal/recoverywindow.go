package wal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// RecoveryWindow is the range of WAL positions to which a backup can be recovered.
type RecoveryWindow struct {
	// Timeline is the timeline to recover along, by default the newest that descends from the backup. It must be passed
	// explicitly as recovery_target_timeline: with "latest", PostgreSQL probes history files in numerical order and
	// stops at the first unused timeline ID.
	Timeline pg.Timeline
	// From is the earliest possible target, the end of the backup. To is the end of the last segment that recovery can
	// reach. They are equal if the archive does not extend the backup.
	From, To pg.LSN
	// Until is the time at which the last reachable segment was stored, or zero if the archive does not extend the
	// backup. All commits in that segment are older, possibly much older.
	Until time.Time
	// Gaps are the missing or damaged files after To, in order. They do not include uploads in progress.
	Gaps []Gap
	// UntilNow is set if a running primary extends the window to the present.
	UntilNow bool
	// damage, if not empty, is the reason why the first gap is one although the repository has that file.
	damage string

	// The segments with the numbers first to end-1 are reachable.
	listing    listing
	first, end uint64
	// afterGaps is the file name of the last segment that follows a gap, or empty.
	afterGaps string
}

// reachableSegment is an archived segment in a recovery window.
type reachableSegment struct {
	size int64     // bytes as stored
	at   time.Time // when it was stored
	end  pg.LSN
}

// reaches estimates from the listing whether a target is in or before the segment.
func (s reachableSegment) reaches(target Target) bool {
	reachesLSN := target.LSN != 0 && s.end > target.LSN
	reachesTime := !target.Time.IsZero() && s.at.After(target.Time)
	return reachesLSN || reachesTime
}

// StoredUpTo estimates the stored bytes of the segments that a recovery to target reads. For a target time, it counts
// the segments up to and including the first one stored after that time.
func (w RecoveryWindow) StoredUpTo(target Target) (size int64) {
	for number := w.first; number < w.end; number++ {
		s := w.listing.segment(number)
		size += s.size
		if s.reaches(target) {
			break
		}
	}
	return size
}

// EndOf estimates the position at which a recovery to target ends, in the same way as StoredUpTo.
func (w RecoveryWindow) EndOf(target Target) pg.LSN {
	for number := w.first; number < w.end; number++ {
		if s := w.listing.segment(number); s.reaches(target) {
			return s.end
		}
	}
	return w.To
}

// StoredSince returns the window without the leading segments that were stored before t.
func (w RecoveryWindow) StoredSince(t time.Time) RecoveryWindow {
	for w.first < w.end && w.listing.segment(w.first).at.Before(t) {
		w.From = w.listing.segment(w.first).end
		w.first++
	}
	return w
}

// Before returns the window for target times before t, at which a later timeline or backup takes over. Its positions
// stay the same.
func (w RecoveryWindow) Before(t time.Time) RecoveryWindow {
	return RecoveryWindow{
		Timeline: w.Timeline, From: w.From, To: w.To, Until: t,
		listing: w.listing, first: w.first, end: w.end,
	}
}

// Includes reports whether the window has the WAL of a timeline at a position.
func (w RecoveryWindow) Includes(t pg.Timeline, at pg.LSN) bool {
	if at < w.From || at > w.To {
		return false
	}
	return w.listing.history.Contains(t, at)
}

// Gap is a range of missing WAL files, given by the inclusive file names First and Last.
type Gap struct{ First, Last string }

// String returns the names of the first and the last missing file.
func (g Gap) String() string {
	if g.First == g.Last {
		return g.First
	}
	return g.First + " to " + g.Last
}

// ErrGap is wrapped by the error of CheckGaps.
var ErrGap = errors.New("the archive has a gap")

// CheckGaps returns an error if a recovery to the end of the window would omit archived WAL, unless accepted is the
// first missing file.
func (w RecoveryWindow) CheckGaps(accepted string) error {
	if len(w.Gaps) == 0 || w.Gaps[0].First == accepted {
		return nil
	}
	since := "the backup"
	if !w.Until.IsZero() {
		since = "about " + w.Until.UTC().Format(time.RFC3339)
	}
	cause := "it lacks WAL file " + w.Gaps[0].String()
	if w.damage != "" {
		cause = w.damage
	}
	return fmt.Errorf("%w: %s, so recovery would end at LSN %s and lose all "+
		"commits after %s; put the missing WAL back into the repository", ErrGap, cause, w.To, since)
}

// FindRecoveryWindow returns the recovery window of a backup. The window always includes the end of the backup, because
// a backup contains the WAL needed to reach it. It returns an error if the entry is damaged, a relevant history file is
// unreadable, or the repository is unavailable.
func FindRecoveryWindow(ctx context.Context, r *backup.Repository, e backup.Entry) (RecoveryWindow, error) {
	return FindRecoveryWindowOn(ctx, r, e, 0, Uploads{})
}

// FindRecoveryWindowOn is like FindRecoveryWindow, but follows timeline t, and allows for uploads in progress. A zero t
// selects the newest timeline that descends from the backup.
//
// The window is one of the periods that FindPeriods returns, except that a standalone backup gets the WAL which the
// archive still has for it.
func FindRecoveryWindowOn(
	ctx context.Context, r *backup.Repository, e backup.Entry, t pg.Timeline, uploads Uploads,
) (RecoveryWindow, error) {
	hasPosition := e.Timeline != 0 && e.StopLSN != 0
	if !hasPosition || !pg.ValidSegmentSize(e.SegmentSize) {
		return RecoveryWindow{}, fmt.Errorf("cannot determine how far backup %s can be recovered, "+
			"because its catalog entry is damaged", e.ID)
	}
	// Retention no longer keeps the WAL after a standalone backup, but a restore may use what is left.
	e.Retention.Standalone = false
	q := Query{Backups: []backup.Entry{e}, Uploads: uploads, Recheck: true, onlyWindows: true}
	periods, err := FindPeriods(ctx, r, q)
	if err != nil {
		return RecoveryWindow{}, fmt.Errorf("recovery window of backup %s: %w", e.ID, err)
	}
	if unreadable := periods.inventory.histories.unreadableFrom(e.Timeline); unreadable != 0 {
		cause := periods.inventory.histories.unreadable[unreadable]
		return RecoveryWindow{}, fmt.Errorf("recovery window of backup %s: %w", e.ID, cause)
	}
	p, ok := periods.Of(e.ID, t)
	if !ok {
		return RecoveryWindow{}, fmt.Errorf("timeline %d does not descend from backup %s: choose another backup", t, e.ID)
	}
	return p.RecoveryWindow, nil
}

// endAt ends the window before the segment with a number, because a stored file is damaged for a reason.
func (w *RecoveryWindow) endAt(number uint64, file, reason string) {
	w.setEnd(number)
	w.Gaps = []Gap{{file, file}}
	w.damage = reason
}

// setEnd makes the segments before the one with a number reachable.
func (w *RecoveryWindow) setEnd(number uint64) {
	w.end = number
	w.To, w.Until = w.From, time.Time{}
	if w.first < w.end {
		last := w.listing.segment(w.end - 1)
		w.To, w.Until = last.end, last.at
	}
}

// recoveryWindow computes the recovery window of a backup from a listing alone. Its gaps are the missing segments that
// precede an existing one, or the start of the timeline.
func recoveryWindow(e backup.Entry, l listing) RecoveryWindow {
	next := uint64(e.StopLSN) / uint64(e.SegmentSize)
	window := RecoveryWindow{Timeline: l.history.Timeline, From: e.StopLSN, To: e.StopLSN, listing: l, first: next, end: next}
	addGap := func(end uint64) { window.Gaps = append(window.Gaps, Gap{l.file(next), l.file(end - 1)}) }
	// Each run has the consecutive archived segments first to end-1. next is the first segment that none has covered.
	// The window grows only until the first gap; later runs just reveal further gaps.
	for first, end := range l.runs() {
		switch {
		case end <= next:
			continue
		case first > next:
			addGap(first)
		case len(window.Gaps) == 0:
			window.end = end
		}
		next = end
	}
	window.setEnd(window.end)
	if len(window.Gaps) > 0 {
		window.afterGaps = l.file(next - 1)
	}
	// The history proves that WAL exists up to the last switchpoint, even if no later segment is archived.
	if begin := uint64(l.history.Begin()) / uint64(e.SegmentSize); begin > next {
		addGap(begin)
	}
	return window
}

// segmentOf returns the name of the segment that recovery along a history reads.
func segmentOf(history pg.TimelineHistory, number uint64, segmentSize int64) string {
	return pg.SegmentName(history.SegmentTimeline(number, segmentSize), number, segmentSize)
}
