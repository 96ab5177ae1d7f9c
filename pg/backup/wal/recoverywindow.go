package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/clock"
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
	// Gaps are the missing files after To, in order: segments that are followed by existing ones or by the start of
	// Timeline, and the history file of a later timeline that has segments.
	Gaps []Gap
	// damage, if not nil, is the reason why the first gap is one although the repository has that segment.
	damage error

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
		w.From, w.first = w.listing.segment(w.first).end, w.first+1
	}
	return w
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
	if w.damage != nil {
		cause = w.damage.Error()
	}
	return fmt.Errorf("%w: %s, so recovery would end at LSN %s and lose all "+
		"commits after %s; put the missing WAL back into the repository", ErrGap, cause, w.To, since)
}

// FirstMissing returns the name of the file that would extend the window.
func (w RecoveryWindow) FirstMissing() string {
	if len(w.Gaps) > 0 {
		return w.Gaps[0].First
	}
	return w.listing.file(w.end)
}

// gapTimeout is how long AwaitUploads waits.
const gapTimeout = 10 * time.Second

// AwaitUploads waits for the gaps in a window of the newest timeline to close, because a running primary uploads
// segments concurrently. If they do, it returns the new window without the gaps that have appeared meanwhile. Otherwise
// it returns the latest window after gapTimeout. It does not wait if CheckGaps(accepted) succeeds. The errors are
// those of FindRecoveryWindow and ctx.
func AwaitUploads(
	ctx context.Context, r *backup.Repository, e backup.Entry, w RecoveryWindow, accepted string,
) (_ RecoveryWindow, err error) {
	if w.CheckGaps(accepted) == nil || w.damage != nil {
		return w, nil
	}
	last := w.Gaps[len(w.Gaps)-1].Last
	for deadline := time.Now().Add(gapTimeout); time.Now().Before(deadline); {
		if !clock.Sleep(ctx, 500*time.Millisecond) {
			return w, ctx.Err()
		}
		if w, err = FindRecoveryWindow(ctx, r, e); err != nil {
			return w, err
		}
		if w.damage != nil {
			break
		}
		if len(w.Gaps) == 0 || w.Gaps[0].First > last { // along a history, names sort in the order of recovery
			w.Gaps = nil
			break
		}
	}
	return w, nil
}

// FindRecoveryWindow returns the recovery window of a backup. The window always includes the end of the backup, because
// a backup contains the WAL needed to reach it. It returns an error if the entry is damaged, a relevant history file is
// unreadable, or the repository is unavailable.
func FindRecoveryWindow(ctx context.Context, r *backup.Repository, e backup.Entry) (RecoveryWindow, error) {
	return FindRecoveryWindowOn(ctx, r, e, 0)
}

// FindRecoveryWindowOn is like FindRecoveryWindow, but follows timeline t. Zero selects the newest timeline that
// descends from the backup.
func FindRecoveryWindowOn(ctx context.Context, r *backup.Repository, e backup.Entry, t pg.Timeline) (RecoveryWindow, error) {
	if !pg.ValidSegmentSize(e.SegmentSize) || e.Timeline == 0 || e.StopLSN == 0 {
		return RecoveryWindow{}, fmt.Errorf("cannot determine how far backup %s can be recovered, "+
			"because its catalog entry is damaged", e.ID)
	}
	window, err := readRecoveryWindow(ctx, r, e, t)
	if err == nil {
		err = window.endAtDamage(ctx, r, e.SystemID)
	}
	if err != nil {
		return RecoveryWindow{}, fmt.Errorf("recovery window of backup %s: %w", e.ID, err)
	}
	return window, nil
}

// endAtDamage ends the window at the first segment that a verification has found damaged. It reads that segment again,
// because no cluster may be left to verify a repair.
func (w *RecoveryWindow) endAtDamage(ctx context.Context, r *backup.Repository, id pg.SystemID) error {
	audit, err := r.Audit(ctx)
	if err != nil {
		return err
	}
	for _, number := range w.damagedSegments(audit) {
		file := w.listing.file(number)
		if err := checkStoredSegment(ctx, r, file, id); IsUnusable(err) {
			w.endBefore(number, file)
			w.damage = err
			return nil
		} else if err != nil {
			return err
		}
	}
	return nil
}

// damagedSegments returns the sorted numbers of the segments in the window that an audit lists.
func (w RecoveryWindow) damagedSegments(audit backup.Audit) (numbers []uint64) {
	for file := range audit.Damaged {
		f, _ := pg.ParseWALFile(file)
		if n := f.Number(w.listing.size); n >= w.first && n < w.end && w.listing.file(n) == file {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// endBefore ends the window before the segment with a number. gap is the file that causes this, or empty.
func (w *RecoveryWindow) endBefore(number uint64, gap string) {
	w.end = number
	w.To, w.Until = w.From, time.Time{}
	if w.first < w.end {
		last := w.listing.segment(w.end - 1)
		w.To, w.Until = last.end, last.at
	}
	w.Gaps = nil
	if gap != "" {
		w.Gaps = []Gap{{gap, gap}}
	}
}

// maxForged limits the number of forged segments that are skipped at the end of the archive.
const maxForged = 1000

// readRecoveryWindow returns the recovery window up to the last segment that is not forged. An attacker without the key
// may have appended forged segments. If the window included them, no recovery to its end could complete.
func readRecoveryWindow(ctx context.Context, r *backup.Repository, e backup.Entry, t pg.Timeline) (RecoveryWindow, error) {
	known, err := readHistories(ctx, r)
	if err != nil {
		return RecoveryWindow{}, err
	}
	history := known.of(cmp.Or(t, newestDescendant(e, known)))
	// If t is zero, an unreadable history file of a later timeline is an error too, because that may be the newest
	// descendant.
	if err := known.check(history.Timeline, t == 0); err != nil {
		return RecoveryWindow{}, err
	}
	listed, err := listFrom(ctx, r, history, uint64(e.StopLSN)/uint64(e.SegmentSize), e.SegmentSize)
	if err != nil {
		return RecoveryWindow{}, err
	}
	for range maxForged {
		window := recoveryWindow(e, listed)
		if t == 0 {
			window.addMissingHistory(known)
		}
		forged, err := window.forgedEnd(ctx, r)
		if forged == "" || err != nil {
			return window, err
		}
		listed = listed.without(forged)
	}
	return RecoveryWindow{}, fmt.Errorf("%w: more than %d segments at the end of the archive; "+
		"set allow_unauthenticated = true if they are from before the repository had a key, "+
		"and delete them otherwise", backup.ErrUnauthenticated, maxForged)
}

// forgedEnd returns the file name of the last segment after the gaps or in the window if it is forged, or an empty
// string.
func (w RecoveryWindow) forgedEnd(ctx context.Context, r *backup.Repository) (string, error) {
	var ends []string
	if w.afterGaps != "" {
		ends = append(ends, w.afterGaps)
	}
	if w.first < w.end {
		ends = append(ends, w.listing.file(w.end-1))
	}
	for _, file := range ends {
		name, err := backup.WALName(file)
		if err != nil {
			return "", err
		}
		if forged, err := r.IsForged(ctx, name); forged || err != nil {
			return file, err
		}
	}
	return "", nil
}

// addMissingHistory adds a gap for the newest timeline that follows the window's and has segments, but no history file.
// Recovery cannot find that timeline, although the cluster may have continued on it.
func (w *RecoveryWindow) addMissingHistory(known histories) {
	newest := w.Timeline
	for _, d := range w.listing.directories {
		if _, has := known.known[d.Timeline]; d.Timeline > newest && !has {
			newest, w.afterGaps = d.Timeline, d.File(d.Segments[0])
		}
	}
	if newest > w.Timeline {
		w.Gaps = append(w.Gaps, Gap{newest.HistoryFileName(), newest.HistoryFileName()})
	}
}

// recoveryWindow computes the recovery window of a backup from a listing of the repository.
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
	if window.first < window.end {
		last := l.segment(window.end - 1)
		window.To, window.Until = last.end, last.at
	}
	if len(window.Gaps) > 0 {
		window.afterGaps = l.file(next - 1)
	}
	// The history proves that WAL exists up to the last switchpoint, even if no later segment is archived.
	if begin := uint64(l.history.Begin()) / uint64(e.SegmentSize); begin > next {
		addGap(begin)
	}
	return window
}

// newestDescendant returns the highest timeline that descends from the end of a backup.
func newestDescendant(e backup.Entry, known histories) pg.Timeline {
	newest := e.Timeline
	for t, history := range known.known {
		if t > newest && history.Contains(e.Timeline, e.StopLSN) {
			newest = t
		}
	}
	return newest
}

// segmentOf returns the name of the segment that recovery along a history reads.
func segmentOf(history pg.TimelineHistory, number uint64, segmentSize int64) string {
	return pg.SegmentName(history.SegmentTimeline(number, segmentSize), number, segmentSize)
}
