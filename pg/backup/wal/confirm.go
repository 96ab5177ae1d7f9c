package wal

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg/backoff"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/clock"
)

// A standby that is waiting for the primary to archive a file polls the repository with exponential backoff.
const (
	minConfirmInterval = 100 * time.Millisecond
	maxConfirmInterval = time.Second
)

// confirm waits until the primary has stored a file in the repository. The waited argument is the time that Push has
// already spent waiting for the file. If the wait is interrupted, confirm returns the updated total.
func (a *Archiver) confirm(ctx context.Context, file string, waited time.Duration) (time.Duration, error) {
	object, err := backup.WALName(file)
	if err != nil {
		return waited, err
	}
	started := time.Now()
	for retry := 0; ; retry++ {
		pause := backoff.Delay(minConfirmInterval, maxConfirmInterval, retry)
		stored, err := a.isStored(ctx, object)
		if err != nil || stored {
			return 0, err
		}
		left := a.cfg.Wait - waited - time.Since(started)
		if left <= 0 {
			return 0, a.checkExpired(ctx, file)
		}
		if err := a.sleepAs(ctx, Standby, min(pause, left)); err != nil {
			return waited + time.Since(started), err
		}
	}
}

func (a *Archiver) isStored(ctx context.Context, object string) (stored bool, err error) {
	err = a.repository.use(ctx, func(r *cachedRepository) error {
		_, err := r.Stat(ctx, object)
		return err
	})
	if errors.Is(err, backup.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// checkExpired handles a file that is not in the repository. It returns nil if no backup needs the file, because the
// primary may have archived the file long ago and Expire may have deleted it since. Otherwise it returns
// ErrNotYetArchived.
func (a *Archiver) checkExpired(ctx context.Context, file string) error {
	return a.repository.use(ctx, func(r *cachedRepository) error {
		backups, err := r.Backups(ctx)
		if err != nil {
			return err
		}
		required, err := readRequired(ctx, r.Repository, backups)
		if err != nil {
			return err
		}
		if required.Contains(file) {
			return fileError{ErrNotYetArchived}
		}
		return nil
	})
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
