package wal

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
)

// UploadWait is the usual value of Uploads.Wait.
const UploadWait = 10 * time.Second

// Uploads describes the WAL that a repository is receiving. A primary uploads segments concurrently, so a listing alone
// cannot distinguish a lost file from an upload in progress, nor show that the newest files are lost.
//
// With the zero value, a file is missing exactly if the repository lacks it and has a later one.
type Uploads struct {
	// Timeline is the timeline of the primary, or zero if that is unknown.
	Timeline pg.Timeline
	// IsSent reports whether the sender had finished with a file before the listing began. It is nil if that is unknown.
	IsSent func(file string) bool
	// Last is the newest file that the primary had stored before the listing began, or empty. Earlier files may have
	// been in progress.
	Last string
	// Lost has the first file of each gap that the cluster state already records.
	Lost []string
	// Archiver is the state of the primary's archiver, if that sends its files to this repository.
	Archiver ArchiverState

	// Wait is how long a gap must last before it is reported, unless it is in Lost. Even a file that counts as sent may
	// still arrive: after a failover, standbys supply the segments that the new primary lacks.
	Wait time.Duration
	// Accepted is the first file of a gap that an operator has accepted, or empty. If that gap exists, nothing is
	// awaited.
	Accepted string

	// awaited is the last file of the gaps that are being awaited, or empty. A later gap has appeared during the wait.
	awaited string
}

// ArchiverState is whether a primary will archive the WAL that a repository lacks so far.
type ArchiverState int

// The states of an archiver.
const (
	ArchiverUnknown ArchiverState = iota // no primary is known to archive to the repository
	ArchiverWorks
	ArchiverFails
)

// inProgress reports whether a file that the listing lacks may still be on its way.
func (u Uploads) inProgress(file string) bool {
	if u.IsSent != nil {
		return !u.IsSent(file)
	}
	// Along a history, names sort in the order of recovery.
	return u.awaited != "" && file > u.awaited
}

// lostEnd detects the loss of the newest segments, which no listing shows as a gap. w must have no gaps. ok is set if
// the segment after w is known to have been stored: it does not follow u.Last, the sender has finished with it, or, if
// the sender's position is unknown, the cluster state already records its loss.
func (u Uploads) lostEnd(w RecoveryWindow) (_ Gap, ok bool) {
	next := w.listing.file(w.end)
	if last, err := pg.ParseWALFile(u.Last); err == nil && last.Kind == pg.WALSegment {
		if last.Timeline == w.Timeline && u.Last >= next {
			return Gap{next, u.Last}, true
		}
	}
	if u.IsSent != nil {
		return Gap{next, next}, u.IsSent(next)
	}
	return Gap{next, next}, slices.Contains(u.Lost, next)
}

// firstUploadPoll is the delay before the second listing. It doubles each time, because object stores charge for
// listings.
const firstUploadPoll = 250 * time.Millisecond

// awaitUploads calls find until the new gaps of its first result have closed, or u.Wait has elapsed, and returns the last
// result. Gaps that appear meanwhile count as uploads in progress. The errors are those of find and ctx.
func awaitUploads(ctx context.Context, u Uploads, find func(Uploads) (Periods, error)) (Periods, error) {
	deadline := time.Now().Add(u.Wait)
	for delay := firstUploadPoll; ; delay *= 2 {
		periods, err := find(u)
		if err != nil {
			return periods, err
		}
		last := u.lastNewGap(periods.Faults)
		if last == "" || !time.Now().Before(deadline) {
			return periods, nil
		}
		// Only the gaps of the first result are awaited. Under load, each listing could otherwise show a new one.
		if u.awaited == "" {
			u.awaited = last
		}
		if !clock.Sleep(ctx, min(delay, time.Until(deadline))) {
			return periods, ctx.Err()
		}
	}
}

// lastNewGap returns the last file of the gaps that are worth waiting for, or an empty string if there are none.
func (u Uploads) lastNewGap(faults []Fault) (last string) {
	for _, f := range faults {
		// An operator has accepted this gap, so the caller waits for none.
		if f.File == u.Accepted {
			return ""
		}
		if f.Missing && !slices.Contains(u.Lost, f.File) {
			last = max(last, f.lastFile)
		}
	}
	return last
}
