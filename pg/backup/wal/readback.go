package wal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

const (
	// maxReadBack limits the files of one confirmation, so that a standby releases a large backlog gradually.
	maxReadBack = 128
	// urgentReadLimit is how long a node that is short of space reads files back before it releases the rest unread.
	urgentReadLimit = 2 * time.Second
)

// readBack compares stored files with those in pg_wal, and stores them again where necessary. It returns the files that
// the node may release, and the first error of the others. If the node is short of space, that is all of them.
func (a *Archiver) readBack(ctx context.Context, r *cachedRepository, files []string) (released []string, err error) {
	urgent := a.cfg.ShortOfSpace != nil && a.cfg.ShortOfSpace()
	limited := ctx
	if urgent {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeout(ctx, urgentReadLimit)
		defer cancel()
	} else {
		files = files[:min(len(files), maxReadBack)]
	}
	errs := make([]error, len(files))
	var reads errgroup.Group
	reads.SetLimit(a.cfg.Workers.maxRequests())
	for i, file := range files {
		reads.Go(func() error {
			errs[i] = a.readBackFile(limited, r, file)
			return nil
		})
	}
	_ = reads.Wait() // errs has the results
	for i, file := range files {
		switch {
		case errs[i] == nil:
			released = append(released, file)
		case urgent && ctx.Err() == nil:
			a.cfg.Unread(file, errs[i])
			released = append(released, file)
		default:
			err = cmp.Or(err, fmt.Errorf("read %s back from the repository: %w", file, errs[i]))
		}
	}
	return released, err
}

// readBackFile returns nil if the repository has a readable copy of a file that is at least as good as the local one.
func (a *Archiver) readBackFile(ctx context.Context, r *cachedRepository, file string) error {
	object, err := backup.WALName(file)
	if err != nil {
		return err
	}
	f, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil // there is no copy to release
	} else if err != nil {
		return err
	}
	defer f.Close()
	memory, err := a.throttle.reserveRead(ctx)
	if err != nil {
		return err
	}
	fault := compare(ctx, r.Repository, object, f)
	if errors.Is(fault, ErrContentMismatch) {
		fault = chooseCopy(ctx, r, file, f)
	}
	memory.release() // replace makes its own reservation
	if !IsUnusable(fault) {
		return fault
	}
	if err := a.checkReplacement(ctx, r, file, f, fault); err != nil {
		return fileError{fmt.Errorf("%w; this node's copy cannot replace it: %w", fault, err)}
	}
	a.cfg.Logger.Warn().Str("file", file).Err(fault).Msg("storing a WAL file again that did not read back correctly")
	if err := a.replace(ctx, r, object, f, 1); err != nil {
		return err
	}
	return compare(ctx, r.Repository, object, f)
}

// chooseCopy returns the fault of a stored file that differs from the local file f, or nil if the stored one should stay.
// Either node's disk may have damaged its copy, so the checksums of the WAL records decide.
func chooseCopy(ctx context.Context, r *cachedRepository, file string, f *os.File) error {
	if !isSegment(file) || checkRecords(f, file, r.owner.SystemID) != nil {
		return nil
	}
	return checkStoredSegment(ctx, r.Repository, file, r.owner.SystemID)
}

// checkReplacement returns an error unless the local file f may replace the stored one, which has the given fault.
func (a *Archiver) checkReplacement(ctx context.Context, r *cachedRepository, file string, f *os.File, fault error) error {
	// The other nodes may have a newer key, and be unable to read what this one writes.
	if errors.Is(fault, backup.ErrKey) && len(r.KeyFingerprints()) == 0 {
		return backup.ErrKey
	}
	if err := r.VerifyKey(ctx); err != nil {
		return err
	}
	if isSegment(file) && errors.Is(a.compareTimeline(ctx, r, file), ErrContentMismatch) {
		return errors.New("its timeline has another history")
	}
	name, _ := pg.ParseWALFile(file)
	return checkFile(f, name, r.owner.SystemID)
}
