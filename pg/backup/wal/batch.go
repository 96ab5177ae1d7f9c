package wal

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"time"
)

// PushBatch is like Push, and serves archive_command. While the server fills segments quickly, it delays a success by
// up to ArchiverConfig.Batch. The files that become durable meanwhile get markers, so PostgreSQL starts one client for
// all of them. No upload waits for the end of a batch, and an error is never delayed.
//
// It returns ErrNotReady unless the server has marked the file as ready for archiving.
func (a *Archiver) PushBatch(ctx context.Context, file string) error {
	if err := a.checkReady(file); err != nil {
		return err
	}
	previous := a.lastReply.Load()
	frequent := previous != nil && time.Since(*previous) < a.cfg.Batch
	if err := a.Push(ctx, file); err != nil {
		return err
	}
	role := a.cfg.Role()
	archives := role == Primary || role == Standby
	if frequent && archives && a.isFilled(file) {
		// The file is archived, whatever ends the wait.
		_ = a.request(ctx, pushRequest{file: file, role: role, batchUntil: time.Now().Add(a.cfg.Batch)})
	}
	a.lastReply.Store(new(time.Now()))
	return nil
}

// checkReady returns an error unless the server has marked a file as ready. A request does not prove that: a copy of the
// data directory inherits archive_command, and requests names that this server is still writing or has yet to write.
func (a *Archiver) checkReady(file string) error {
	_, err := a.cfg.User.Lstat(filepath.Join(statusDir(a.cfg.Dir()), file+readySuffix))
	switch {
	case err == nil:
		return nil
	case a.cfg.Role() == Stopping:
		// PostgreSQL would retry after any other error, which delays the shutdown.
		return ErrStopping
	case errors.Is(err, fs.ErrNotExist):
		// This server's archiving has not failed, so State does not report it.
		return ErrNotReady
	}
	a.recordPush(file, err)
	return err
}

// isFilled reports whether a file in pg_wal is a segment with WAL in its last page. Any other file results from a
// segment switch or a promotion, after which a backup, a restore point or a shutdown may be waiting for the archiver.
func (a *Archiver) isFilled(file string) bool {
	if !isSegment(file) {
		return false
	}
	f, err := a.cfg.User.OpenRegular(filepath.Join(a.cfg.Dir(), file))
	if err != nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	return err == nil && usedBytes(f, info.Size()) == info.Size()
}

// beginBatch postpones the reply to a request of PushBatch.
func (u *uploader) beginBatch(r pushRequest) {
	u.endBatch() // its client may have been killed
	u.batch = &r
}

// advanceBatch ends the batch when that is due.
func (u *uploader) advanceBatch(now time.Time) {
	if u.batch == nil {
		return
	}
	// PostgreSQL archives in order, so the batch would delay a later file too.
	delaysAwaited := u.awaited > u.batch.file
	if delaysAwaited || !now.Before(u.batch.batchUntil) {
		u.endBatch()
		return
	}
	// No request announces a new file during a batch.
	u.scanSoon = true
}

func (u *uploader) endBatch() {
	if u.batch != nil {
		u.batch.reply <- nil
		u.batch = nil
	}
}
