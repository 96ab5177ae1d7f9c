package wal

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
)

// A standby that is waiting for the primary to archive a file polls the repository with exponential backoff.
const (
	minConfirmInterval = 100 * time.Millisecond
	maxConfirmInterval = time.Second
)

// confirm waits until a standby may release a file. The waited argument is the time that Push has already spent waiting
// for the file. If the wait is interrupted, confirm returns the updated total.
func (a *Archiver) confirm(ctx context.Context, file string, waited time.Duration) (time.Duration, error) {
	started := time.Now()
	for retry := 0; ; retry++ {
		left := a.cfg.Wait - waited - time.Since(started)
		err := a.request(ctx, pushRequest{file: file, role: Standby, overdue: left <= 0})
		if !errors.Is(err, ErrNotYetArchived) || left <= 0 {
			return waited + time.Since(started), err
		}
		pause := backoff.Delay(minConfirmInterval, maxConfirmInterval, retry)
		if err := a.sleepAs(ctx, Standby, min(pause, left)); err != nil {
			return waited + time.Since(started), err
		}
	}
}

// confirmation is the result of one comparison of a standby's backlog with the repository.
type confirmation struct {
	requests []pushRequest // waiting for the result
	released []string      // files that the standby need not keep
	err      error
}

// startConfirmation compares the whole backlog with the repository in the background, if a request or a scan is due.
// One listing thus finds up to a directory of segments, however distant the store is.
func (u *uploader) startConfirmation(ctx context.Context) {
	now := time.Now()
	if u.confirming {
		return
	}
	// Only a standby has files that another node has archived.
	scanDue := func() bool { return now.Sub(u.lastScan) >= scanInterval && u.cfg.Role() == Standby }
	if len(u.unconfirmed) == 0 && !scanDue() {
		return
	}
	c := confirmation{requests: u.unconfirmed}
	u.unconfirmed = nil
	files, overdue := u.scan(now), false
	for _, r := range c.requests {
		if overdue = overdue || r.overdue; !slices.Contains(files, r.file) {
			files = append(files, r.file)
		}
	}
	var newest string // the last segment that was released earlier
	// A file that was released earlier is looked up again only if a request is waiting for it.
	files = slices.DeleteFunc(files, func(file string) bool {
		known := u.marked[file] || u.confirmed[file]
		if known && isSegment(file) {
			newest = max(newest, file)
		}
		return known && !slices.ContainsFunc(c.requests, func(r pushRequest) bool { return r.file == file })
	})
	if len(files) == 0 {
		return
	}
	u.confirming = true
	go func() {
		ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
		defer cancel()
		c.released, c.err = u.release(ctx, files, overdue, newest)
		u.confirmations <- c
	}()
}

// handleConfirmation replies to the waiting requests. It marks the other released files, so that PostgreSQL's later
// requests for them succeed immediately.
func (u *uploader) handleConfirmation(c confirmation) {
	u.confirming = false
	u.recordConfirmation(c.released, c.err)
	for _, r := range c.requests {
		if u.confirmed[r.file] = slices.Contains(c.released, r.file); u.confirmed[r.file] {
			r.reply <- nil
		} else {
			r.reply <- cmp.Or(c.err, ErrNotYetArchived)
		}
	}
	for _, file := range c.released {
		if !u.confirmed[file] {
			u.mark(file)
		}
	}
}

// release returns the files that a standby need not keep: those that it has read back, and those that no recovery along
// its history reads, which the primary may never archive. It can return files together with an error.
//
// If overdue is set, release also looks for files that have expired, and stores the segments that the primary has
// skipped. A segment counts as skipped if a later one is released, by this call or, like newest, by an earlier one.
func (a *Archiver) release(ctx context.Context, files []string, overdue bool, newest string) (released []string, err error) {
	if local, err := readLocalWAL(a.cfg.User, a.cfg.Dir()); err == nil {
		released, files = partition(files, local.isSuperseded)
		// A segment outside the history was released without being in the repository, so it proves nothing.
		if local.isSuperseded(newest) {
			newest = ""
		}
	}
	if len(files) == 0 {
		return released, nil
	}
	var skipped []string
	err = a.repository.use(ctx, func(r *cachedRepository) error {
		stored, missing, err := findStored(ctx, r, files)
		if err != nil {
			return err
		}
		intact, err := a.readBack(ctx, r, stored)
		if released = append(released, intact...); err != nil || !overdue {
			return err
		}
		expired, missing, err := findExpired(ctx, r, missing)
		released = append(released, expired...)
		for _, file := range stored {
			if isSegment(file) {
				newest = max(newest, file)
			}
		}
		skipped, _ = partition(missing, func(file string) bool { return isSegment(file) && file < newest })
		// WAL of a diverged standby must not enter the archive.
		if len(skipped) > 0 && a.compareTimeline(ctx, r, newest) != nil {
			skipped = nil
		}
		return err
	})
	for _, file := range skipped {
		if err := a.store(ctx, file, a.cfg.Workers.compressors()); err != nil {
			return released, err
		}
		a.cfg.Logger.Info().Str("file", file).Msg("archived a WAL segment that the primary had skipped")
		released = append(released, file)
	}
	return released, err
}

// compareTimeline returns nil if the timeline of a segment has the same history in pg_wal and in the repository. A
// standby that was promoted manually can have its own timeline with the number of the cluster's.
func (a *Archiver) compareTimeline(ctx context.Context, r *cachedRepository, segment string) error {
	name, _ := pg.ParseWALFile(segment)
	if name.Timeline == 1 {
		// The first timeline has no history file.
		return nil
	}
	f, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), name.Timeline.HistoryFileName()))
	if err != nil {
		return err
	}
	defer f.Close()
	return compare(ctx, r.Repository, historyPrefix+name.Timeline.HistoryFileName(), f)
}

func isSegment(file string) bool {
	f, err := pg.ParseWALFile(file)
	return err == nil && f.Kind == pg.WALSegment
}

// sleepAs sleeps for d. It returns errRoleChanged as soon as the node no longer has the given role.
func (a *Archiver) sleepAs(ctx context.Context, role Role, d time.Duration) error {
	for end := time.Now().Add(d); time.Now().Before(end); {
		if !clock.Sleep(ctx, min(rolePollInterval, time.Until(end))) {
			return ctx.Err()
		}
		if a.cfg.Role() != role {
			return errRoleChanged
		}
	}
	return nil
}
