package wal

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// FindStop returns the start of the record before which a recovery to target must stop, or zero if PostgreSQL can be
// left to stop by itself.
//
// PostgreSQL replays everything up to the first commit after a target time. That includes the first records of a
// statement whose commit is not replayed, and some of those are not rolled back: DROP DATABASE marks the database as
// invalid and deletes its files before it commits. The result is the first such record that follows all transactions
// which the target includes, so no commit is lost. An LSN needs no correction, because nothing after it is replayed.
//
// FindStop reads only the segments near the target. It returns zero if they are unusable or do not contain the target,
// which the recovery then reports. An error means that the repository could not be read.
//
// See recoveryStopsBefore in PostgreSQL's xlogrecovery.c.
func FindStop(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target) (pg.LSN, error) {
	if target.Time.IsZero() || window.first == window.end {
		return 0, nil
	}
	var err error
	window.first, err = segmentBefore(ctx, r, e, window, target)
	if err != nil {
		return 0, err
	}
	// candidate is the first record with a lasting effect since the last included transaction. It becomes the result
	// only if the target is found. A transaction that is prepared after the target counts as such an effect.
	var candidate, stop pg.LSN
	err = readRecords(ctx, r, e, window, func(rec record) bool {
		switch {
		case rec.effect.isPermanent(), rec.effect == prepares && !target.includes(rec):
			if candidate == 0 {
				candidate = rec.start
			}
		case rec.effect != rollsBack && target.includes(rec):
			candidate = 0 // a stop at the candidate would lose this transaction
		}
		if !target.stopsAt(rec) {
			return true
		}
		stop = candidate
		return false
	})
	return stop, err
}

// CreatesTablespace returns the start of the first CREATE TABLESPACE that a recovery to target replays from the archive,
// or zero if there is none before the end of the usable segments. An error means that the repository could not be read.
func CreatesTablespace(
	ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target,
) (pg.LSN, error) {
	var created, replayed pg.LSN
	err := readRecords(ctx, r, e, window, func(rec record) bool {
		if target.stopsAt(rec) {
			return false
		}
		if rec.effect == createsTablespace && created == 0 {
			created = rec.start
		}
		if target.Time.IsZero() || rec.effect == endsTransaction { // otherwise FindStop may exclude it
			replayed = created
		}
		return replayed == 0
	})
	return replayed, err
}

// stopsAt reports whether a recovery to t stops before a record, unless it has stopped earlier.
func (t Target) stopsAt(rec record) bool {
	if t.LSN != 0 {
		return rec.start >= t.LSN
	}
	return !t.Time.IsZero() && rec.effect == endsTransaction && rec.time.After(t.Time)
}

// includes reports whether a record that ends or prepares a transaction is at or before the time of t.
func (t Target) includes(rec record) bool {
	return !rec.time.After(t.Time)
}

// segmentBefore returns the number of a segment in the window from which FindStop can start. That is a
// segment with an earlier transaction, or the first one. The times at which the segments were stored are only a hint,
// because they come from another clock.
func segmentBefore(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, target Target) (uint64, error) {
	i := window.first
	for i < window.end-1 && !window.listing.segment(i).reaches(target) {
		i++
	}
	// Go back until the first commit or abort of a segment is at or before the target time.
	for ; i > window.first; i-- {
		found, one := false, window
		one.first, one.end = i, i+1
		err := readRecords(ctx, r, e, one, func(rec record) bool {
			found = rec.effect == endsTransaction && target.includes(rec)
			return rec.effect != endsTransaction
		})
		if found || err != nil {
			return i, err
		}
	}
	return i, nil
}

// readRecords calls visit for the records of a window's segments that follow the end of the backup, until it returns
// false or a segment is unusable.
func readRecords(ctx context.Context, r *backup.Repository, e backup.Entry, window RecoveryWindow, visit func(record) bool) error {
	more := true
	scanner := recordScanner{visit: func(rec record) { more = more && (rec.start < e.StopLSN || visit(rec)) }}
	for i := window.first; more && i < window.end; i++ {
		err := scanner.read(ctx, r, window.listing.file(i), e.SystemID)
		if isDamage(err) || errors.Is(err, backup.ErrKey) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read the WAL after backup %s: %w", e.ID, err)
		}
	}
	return nil
}
