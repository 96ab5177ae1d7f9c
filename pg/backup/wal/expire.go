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
	// Unreadable, if not empty, is the reason why a timeline history file cannot be read. WAL that may belong to that
	// timeline is retained longer than necessary.
	Unreadable string
}

// concurrentDeletions is the number of objects that are deleted concurrently.
const concurrentDeletions = 8

// Expire deletes the WAL that none of the kept backups needs, oldest first, so that an interruption leaves no gap. It
// never deletes history files, and deletes nothing if kept is empty. It returns an error if the repository is
// unavailable or the WAL needed by a backup cannot be determined; the result then counts the objects deleted so far.
func Expire(ctx context.Context, r *backup.Repository, kept []backup.Entry) (Expired, error) {
	if len(kept) == 0 {
		return Expired{}, nil
	}
	required, err := readRequired(ctx, r, kept)
	if err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	objects, err := r.List(ctx, "wal/")
	if err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	var unneeded []backup.Object
	for _, o := range objects {
		if !required.Contains(path.Base(o.Name)) {
			unneeded = append(unneeded, o)
		}
	}
	expired, err := deleteAll(ctx, r, unneeded)
	if problem := required.histories.check(0, true); problem != nil {
		expired.Unreadable = problem.Error()
	}
	if err != nil {
		return expired, fmt.Errorf("expire WAL: %w", err)
	}
	return expired, nil
}

// ExpireAll deletes all WAL except the history files. It is for a system that no longer runs and has no backup left.
// The history files remain, so that no timeline ID is reused if the cluster returns to the system. ExpireAll returns an
// error if the repository is unavailable.
func ExpireAll(ctx context.Context, r *backup.Repository) (Expired, error) {
	objects, err := r.List(ctx, "wal/")
	if err != nil {
		return Expired{}, fmt.Errorf("expire WAL: %w", err)
	}
	return deleteAll(ctx, r, slices.DeleteFunc(objects, func(o backup.Object) bool {
		f, err := pg.ParseWALFile(path.Base(o.Name))
		return err != nil || f.Kind == pg.TimelineHistoryFile
	}))
}

// deleteAll deletes objects in batches, so that an interruption leaves a gap of at most one batch.
func deleteAll(ctx context.Context, r *backup.Repository, objects []backup.Object) (Expired, error) {
	var expired Expired
	for len(objects) > 0 {
		batch := objects[:min(concurrentDeletions, len(objects))]
		objects = objects[len(batch):]
		g, ctx := errgroup.WithContext(ctx)
		for _, o := range batch {
			g.Go(func() error { return r.Delete(ctx, o.Stored) })
		}
		if err := g.Wait(); err != nil {
			return expired, err
		}
		for _, o := range batch {
			expired.Objects++
			expired.Bytes += pg.Bytes(o.Size)
		}
	}
	return expired, nil
}
