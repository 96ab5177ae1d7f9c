package wal

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// State is the current state of WAL archiving.
type State struct {
	// Last is the newest file archived since ramd started, and LastAt is when a file was last archived. A standby
	// counts the files that it has released. Both are zero until the first file.
	Last   string
	LastAt time.Time
	// Error is the reason why archiving is failing, and ErrorSince is the time of the first failure. Error is empty
	// while archiving succeeds. Waiting for the primary is not a failure.
	Error      string
	ErrorSince time.Time
}

// State returns the state of archiving. It does no I/O.
func (a *Archiver) State() State {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.status
}

// Backlog describes the files that wait to be archived. The zero value means that there are none.
type Backlog struct {
	// Files is the number of files, and Bytes is their total size.
	Files int
	Bytes pg.Bytes
	// Oldest is how long the oldest file has been waiting.
	Oldest time.Duration
}

// Backlog lists pg_wal/archive_status. If the directory cannot be read, the backlog is reported as empty.
func (a *Archiver) Backlog() Backlog {
	dir := a.cfg.Dir()
	ready, err := readyFiles(a.cfg.User, dir)
	if err != nil || len(ready) == 0 {
		return Backlog{}
	}
	backlog := Backlog{Files: len(ready), Bytes: backlogBytes(a.cfg.User, dir, ready)}
	if info, err := a.cfg.User.Lstat(filepath.Join(statusDir(dir), ready[0]+readySuffix)); err == nil {
		backlog.Oldest = max(0, time.Since(info.ModTime()))
	}
	return backlog
}

// AwaitBacklog blocks until PostgreSQL has archived the files that were pending at the time of the call. It returns an
// error as soon as archiving fails, and context.Cause(ctx) when ctx is done.
func (a *Archiver) AwaitBacklog(ctx context.Context) error {
	dir := a.cfg.Dir()
	ready, err := readyFiles(a.cfg.User, dir)
	if err != nil {
		return err
	}
	for len(ready) > 0 {
		// PostgreSQL renames the .ready file once the WAL file has been archived.
		if _, err := a.cfg.User.Lstat(filepath.Join(statusDir(dir), ready[0]+readySuffix)); errors.Is(err, fs.ErrNotExist) {
			ready = ready[1:]
			continue
		}
		a.mu.Lock()
		failure := a.status.Error
		a.mu.Unlock()
		if failure != "" {
			return errors.New("WAL archiving fails: " + failure)
		}
		if !clock.Sleep(ctx, rolePollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// Flush archives the pending files of a stopped primary in place of PostgreSQL's archiver, oldest first, and calls
// archived after each. The timeout applies to each file. It returns the first error.
func (a *Archiver) Flush(ctx context.Context, timeout time.Duration, archived func()) error {
	ready, err := readyFiles(a.cfg.User, a.cfg.Dir())
	if err != nil || len(ready) == 0 {
		return err
	}
	if err := a.pushEach(ctx, ready, timeout, archived); err != nil {
		return err
	}

	// A server that was promoted just before it stopped may have complete files that are not marked as ready.
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := a.queueMissingOnce(limited, Primary, 0); err != nil {
		return err
	}
	missing, err := readyFiles(a.cfg.User, a.cfg.Dir())
	if err != nil {
		return err
	}
	// The files that were pushed above may still be marked as ready.
	missing = slices.DeleteFunc(missing, func(file string) bool { return slices.Contains(ready, file) })
	return a.pushEach(ctx, missing, timeout, archived)
}

// pushEach implements Flush for the given files.
func (a *Archiver) pushEach(ctx context.Context, files []string, timeout time.Duration, archived func()) error {
	for _, name := range files {
		if _, err := a.cfg.User.Lstat(filepath.Join(a.cfg.Dir(), name)); errors.Is(err, fs.ErrNotExist) {
			continue // PostgreSQL's archiver also skips a status without a file
		}
		limited, cancel := context.WithTimeout(ctx, timeout)
		err := a.Push(limited, name)
		cancel()
		if err != nil {
			return err
		}
		archived()
	}
	return nil
}

// ArchivedUpTo returns the position up to which a primary considers its WAL archived. dir is its pg_wal, written a
// position that it had reached before the call, and size its segment size in bytes. The result is zero while a history
// file is waiting, because recovery cannot find that timeline. It returns an error if dir cannot be read.
func ArchivedUpTo(as sysuser.User, dir string, written pg.LSN, size int64) (pg.LSN, error) {
	ready, err := readyFiles(as, dir)
	if err != nil {
		return 0, err
	}
	// The segment that is being written cannot have been archived.
	upTo := written - written%pg.LSN(size)
	for _, file := range ready {
		f, _ := pg.ParseWALFile(file)
		if f.Kind == pg.TimelineHistoryFile {
			return 0, nil
		}
		upTo = min(upTo, f.StartLSN(size))
	}
	return upTo, nil
}

// backlogBytes returns the size of the segments in the backlog. They all have the same size.
func backlogBytes(as sysuser.User, dir string, ready []string) pg.Bytes {
	var segments, size int64
	for _, file := range ready {
		f, err := pg.ParseWALFile(file)
		if err != nil {
			continue
		}
		if f.Kind != pg.WALSegment && f.Kind != pg.PartialWALSegment {
			continue // history files have only a few bytes
		}
		segments++
		if size == 0 {
			if info, err := as.Lstat(filepath.Join(dir, file)); err == nil {
				size = info.Size()
			}
		}
	}
	return pg.Bytes(segments * size)
}

// The extensions of the status files for WAL files that PostgreSQL has yet to archive, and has archived.
const (
	readySuffix = ".ready"
	doneSuffix  = ".done"
)

func statusDir(dir string) string { return filepath.Join(dir, "archive_status") }

// readyFiles returns the files waiting to be archived, in the order that PostgreSQL archives them: history files first,
// then the others from oldest to newest.
func readyFiles(as sysuser.User, dir string) ([]string, error) {
	d, err := as.OpenDir(statusDir(dir))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	names, err := d.Readdirnames(-1)
	if err != nil {
		return nil, err
	}
	var histories, ready []string
	for _, name := range names {
		file, ok := strings.CutSuffix(name, readySuffix)
		if !ok {
			continue
		}
		f, err := pg.ParseWALFile(file)
		switch {
		case err != nil || f.Kind == pg.BackupHistoryFile:
			// Backup history files are never stored, so they are not part of the backlog.
		case f.Kind == pg.TimelineHistoryFile:
			histories = append(histories, file)
		default:
			ready = append(ready, file)
		}
	}
	slices.Sort(histories)
	slices.Sort(ready)
	return append(histories, ready...), nil
}

// recordPush records the result for a file that PostgreSQL requested.
func (a *Archiver) recordPush(file string, err error) {
	switch {
	case errors.Is(err, ErrStopping), errors.Is(err, ErrNotYetArchived), errors.Is(err, ErrNoRole), errors.Is(err, ErrClosed):
		// No upload has failed, and PostgreSQL repeats the request.
	case err != nil:
		a.recordFailure(file, err)
	default:
		a.recordSuccess(file, true)
	}
}

// recordUpload records the result for a file that PostgreSQL may not have requested yet.
func (a *Archiver) recordUpload(file string, err error) {
	switch {
	case errors.Is(err, fs.ErrNotExist): // PostgreSQL has archived and removed the file
	case err != nil:
		a.recordFailure(file, err)
	default:
		a.recordSuccess(file, false)
	}
}

// recordConfirmation records the result of a standby's comparison with the repository. released are the files that the
// standby need not keep. A comparison without an error shows that the repository works, even if it has released
// nothing.
func (a *Archiver) recordConfirmation(released []string, err error) {
	for _, file := range released {
		a.recordSuccess(file, false)
	}
	if err != nil {
		a.recordFailure("", err)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.clearFailure()
}

func (a *Archiver) recordFailure(file string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.status.Error == "" {
		a.status.ErrorSince = time.Now()
		a.cfg.Logger.Warn().Str("file", file).Err(err).Msg("WAL archiving is failing; retrying")
	}
	a.failedFile, a.status.Error = file, err.Error()
}

// recordSuccess records an archived file and may clear the error. PostgreSQL retries the same file until it is
// archived, so success of a requested file clears any error. Success of an unrequested file clears only that file's
// error.
func (a *Archiver) recordSuccess(file string, requested bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	// Files are archived out of order. Their names sort by timeline, and a history file precedes its segments.
	a.status.Last, a.status.LastAt = max(a.status.Last, file), time.Now()
	if requested || file == a.failedFile {
		a.clearFailure()
	}
}

// clearFailure requires a.mu.
func (a *Archiver) clearFailure() {
	if a.status.Error == "" {
		return
	}
	a.cfg.Logger.Info().Dur("failed_for", time.Since(a.status.ErrorSince)).Msg("WAL archiving works again")
	a.status.Error = ""
	a.status.ErrorSince = time.Time{}
	a.failedFile = ""
}
