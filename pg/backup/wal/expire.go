package wal

import (
	"context"
	"fmt"
	"path"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// Expired counts the objects that Expire has deleted.
type Expired struct {
	Objects int
	Bytes   pg.Bytes // as stored
	// Awaited is the number of objects that no backup needs, but that are kept for a destination.
	Awaited int
	// Unreadable, if not empty, is the reason why a timeline history file cannot be read. WAL that may belong to that
	// timeline is retained longer than necessary.
	Unreadable string
}

// concurrentDeletions is the number of objects that are deleted concurrently.
const concurrentDeletions = 8

// Expire deletes the WAL that none of the kept backups needs and that all destinations have received, oldest first. It
// never deletes history files, and deletes nothing if kept is empty. It returns an error if the repository is
// unavailable or the WAL needed by a backup or a destination cannot be determined; the result then counts the objects
// deleted so far.
//
// Expire first deletes the positions of all other destinations, so that none can later continue across deleted WAL.
func Expire(ctx context.Context, r *backup.Repository, kept []backup.Entry, destinations ...Destination) (Expired, error) {
	if len(kept) == 0 {
		return Expired{}, nil
	}
	required, err := readRequired(ctx, r, kept)
	if err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	isAwaited, err := awaitedBy(ctx, r, destinations)
	if err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	if err := deleteOtherPositions(ctx, r, destinations); err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	awaited := 0
	expired, err := deleteAll(ctx, r, func(file string) bool {
		if required.Contains(file) {
			return false
		}
		if isAwaited(file) {
			awaited++
			return false
		}
		return true
	})
	expired.Awaited = awaited
	// These arguments check the history files of all timelines.
	if problem := required.histories.check(0, true); problem != nil {
		expired.Unreadable = problem.Error()
	}
	return expired, err
}

// ExpireAll deletes all WAL except the history files. It is for a database system that no longer runs and has no backup
// left, such as the system from before a major upgrade. The history files remain, so that no timeline ID is reused if
// the cluster returns to that system. ExpireAll returns an error if the repository is unavailable.
func ExpireAll(ctx context.Context, r *backup.Repository) (Expired, error) {
	return deleteAll(ctx, r, func(file string) bool {
		f, err := pg.ParseWALFile(file)
		return err == nil && f.Kind != pg.TimelineHistoryFile
	})
}

// deleteAll deletes the archived files for which unneeded is true. It deletes them in batches, oldest first, so that an
// interruption leaves a gap of at most one batch.
func deleteAll(ctx context.Context, r *backup.Repository, unneeded func(file string) bool) (expired Expired, err error) {
	objects, err := r.ListFunc(ctx, "wal/", func(o backup.Object) bool { return unneeded(path.Base(o.Name)) })
	if err != nil {
		return expired, fmt.Errorf("expire WAL: %w", err)
	}
	for batch := range slices.Chunk(objects, concurrentDeletions) {
		g, ctx := errgroup.WithContext(ctx)
		for _, o := range batch {
			g.Go(func() error { return r.Delete(ctx, o.Stored) })
		}
		if err := g.Wait(); err != nil {
			return expired, fmt.Errorf("expire WAL: %w", err)
		}
		for _, o := range batch {
			expired.Objects++
			expired.Bytes += pg.Bytes(o.Size)
		}
	}
	return expired, nil
}
