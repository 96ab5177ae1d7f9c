package repositories

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ErrPositionUnknown means that no primary has reported how far it has archived its WAL. That is usual while the history
// file of a new timeline is waiting.
var ErrPositionUnknown = errors.New("the end of the archived WAL is unknown")

// Uploads describes the WAL that the cluster is sending to a repository. Call it before listing the repository, so that
// the listing has all files that count as sent.
//
// It returns an error if the sender's position cannot be determined: ErrPositionUnknown for the archive, and the error
// of the archive's repository for a copy. The result is then still valid, but lacks that position.
func (s Set) Uploads(ctx context.Context, name string) (wal.Uploads, error) {
	block, err := s.Find(name)
	if err != nil {
		return wal.Uploads{}, err
	}
	if block.AsOf != "" {
		return wal.Uploads{}, nil // a view of an earlier time never changes
	}
	rec := s.Record()
	uploads := wal.Uploads{Wait: s.UploadWait}
	// A listing need not wait for a file that the previous survey has already found missing.
	for _, d := range rec.Surveys[block.Name].Damage {
		if d.MayBe(state.MissingWAL) {
			uploads.Lost = append(uploads.Lost, d.Object)
		}
	}
	switch {
	case IsArchive(rec, block.Name):
		uploads.Timeline, uploads.IsSent, err = s.archivedByPrimary(ctx, rec)
	case IsCopy(rec, block.Name):
		uploads.IsSent, err = s.forwardedTo(ctx, rec, block)
	case len(uploads.Lost) > 0:
		// Only the cluster's own repositories have surveys, so no other cluster sends WAL to this one either.
		return wal.Uploads{}, nil
	}
	return uploads, err
}

// positionTimeout limits KnownUploads. A restore may be needed because the primary or the archive does not respond.
const positionTimeout = 3 * time.Second

// KnownUploads is like Uploads, but omits the sender's position unless that is available promptly.
func (s Set) KnownUploads(ctx context.Context, name string) wal.Uploads {
	ctx, cancel := context.WithTimeout(backup.WithoutRetry(ctx), positionTimeout)
	defer cancel()
	uploads, _ := s.Uploads(ctx, name)
	return uploads
}

// archivedByPrimary returns the primary's timeline, and a function that reports whether the primary has archived a file.
func (s Set) archivedByPrimary(ctx context.Context, rec *state.Record) (pg.Timeline, func(string) bool, error) {
	if s.FirstUnarchived == nil || rec.Primary == "" {
		return 0, nil, ErrPositionUnknown
	}
	name, err := s.FirstUnarchived(ctx, rec.Primary)
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", ErrPositionUnknown, err)
	}
	next, err := pg.ParseWALFile(name)
	if err != nil || next.Kind != pg.WALSegment {
		return 0, nil, ErrPositionUnknown
	}
	const timelineDigits = 8
	return next.Timeline, func(file string) bool {
		if f, _ := pg.ParseWALFile(file); f.Kind == pg.TimelineHistoryFile {
			return true // the primary has no position while a history file is waiting
		}
		// A new primary also archives segments of earlier timelines, so only the position counts.
		return file[timelineDigits:] < name[timelineDigits:]
	}, nil
}

// forwardedTo returns a function that reports whether a file of the archive has been forwarded to a repository.
func (s Set) forwardedTo(ctx context.Context, rec *state.Record, to spec.Repository) (func(string) bool, error) {
	source, err := s.Open(ctx, rec.Spec.Archive.Repository)
	if err != nil {
		return nil, err
	}
	defer source.Close()
	isPending, err := wal.Pending(ctx, source, wal.Destination{Name: to.Name, URL: to.URL})
	if err != nil {
		return nil, err
	}
	return func(file string) bool { return !isPending(file) }, nil
}

// IsArchive reports whether the primary archives its WAL to a repository.
func IsArchive(rec *state.Record, repository string) bool {
	if rec.Spec == nil || rec.Spec.Archive == nil {
		return false
	}
	return rec.Spec.Archive.Repository == repository
}

// IsCopy reports whether a repository receives copies of the archive's files.
func IsCopy(rec *state.Record, repository string) bool {
	if rec.Spec == nil || rec.Spec.Archive == nil {
		return false
	}
	return slices.Contains(rec.Spec.Archive.CopyTo, repository)
}
