package wal

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/backoff"
)

const (
	// scanInterval is the interval between scans for files to archive when there are no requests. Requests can cease
	// despite a backlog, because PostgreSQL's archiver sleeps for a minute after three failures.
	scanInterval = 5 * time.Second
	// minScanInterval is the shortest time between two scans.
	minScanInterval = 100 * time.Millisecond
	// After a failure, uploads of unrequested files are delayed by minBackoff. The delay doubles with each further
	// failure, up to maxBackoff.
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// uploader is the state of Archiver.Run. Only its goroutine uses it.
type uploader struct {
	*Archiver
	running map[string]*upload // by file
	queue   []pushRequest      // waiting for the throttle
	results chan uploadResult

	unconfirmed   []pushRequest // a standby's requests that wait for the next confirmation
	confirming    bool          // a confirmation is running
	confirmations chan confirmation

	ready        []string // files to upload before PostgreSQL requests them, oldest first
	lastScan     time.Time
	scanSoon     bool // a request or a failed upload has occurred since the last scan
	failures     int  // consecutive failed uploads
	backoffUntil time.Time

	// Files in marked are durable but not yet requested by PostgreSQL. Files in confirmed were reported to PostgreSQL
	// as archived, but still have a .ready file.
	marked, confirmed map[string]bool

	batch   *pushRequest // the request that PushBatch delays, or nil
	awaited string       // the newest marked file that no batch may delay; see isFilled
}

// upload is a running upload with the requests that wait for it.
type upload struct{ waiters []chan error }

type uploadResult struct {
	file string
	// omitted is set if the file counts as archived although it was not stored.
	omitted bool
	err     error
}

// Run uploads the files requested by Push until ctx is done. While the node's role is Primary, it also uploads all
// other files that have a .ready file in archive_status, and gives one to the complete files that the repository lacks.
// It returns nil once all uploads have stopped. It must be called only once.
func (a *Archiver) Run(ctx context.Context) error {
	u := &uploader{
		Archiver: a, running: map[string]*upload{}, results: make(chan uploadResult),
		marked: map[string]bool{}, confirmed: map[string]bool{}, confirmations: make(chan confirmation),
	}
	defer a.repository.close()
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { a.queueMissing(ctx) })
	defer u.awaitUploads()
	defer close(a.done)
	for {
		select {
		case <-ctx.Done():
			return nil
		case request := <-a.requests:
			u.handleRequest(request)
		case result := <-u.results:
			u.handleResult(result)
		case c := <-u.confirmations:
			u.handleConfirmation(c)
		case <-time.After(u.idleTime(time.Now())):
		}
		u.advanceBatch(time.Now())
		u.startConfirmation(ctx)
		u.startUploads(ctx)
	}
}

// awaitUploads waits for the running uploads and the confirmation, which are canceled with Run's context.
func (u *uploader) awaitUploads() {
	for range len(u.running) {
		<-u.results
	}
	if u.confirming {
		<-u.confirmations
	}
}

// handleRequest replies immediately if the file is already durable. Otherwise the request waits for a confirmation on a
// standby, and for an upload on a primary.
func (u *uploader) handleRequest(r pushRequest) {
	if !r.batchUntil.IsZero() {
		u.beginBatch(r)
		return
	}
	u.scanSoon = true
	if u.marked[r.file] {
		u.unmark(r.file)
		u.confirmed[r.file] = true
		r.reply <- nil
		return
	}
	if r.role == Standby {
		u.unconfirmed = append(u.unconfirmed, r)
		return
	}
	if running := u.running[r.file]; running != nil {
		running.waiters = append(running.waiters, r.reply)
		return
	}
	u.queue = append(u.queue, r)
}

// handleResult replies to the requests for a finished upload. A file that PostgreSQL has not requested yet gets a
// marker.
func (u *uploader) handleResult(r uploadResult) {
	finished := u.running[r.file]
	delete(u.running, r.file)
	if r.err == nil && !r.omitted {
		u.cfg.Forwarder.stored(r.file)
	}
	for _, reply := range finished.waiters {
		reply <- r.err
	}
	u.recordUpload(r.file, r.err)
	switch {
	case r.err != nil:
		u.backoffUntil = time.Now().Add(retryDelay(r.err, u.failures))
		u.failures++
		u.throttle.reset()
		u.ready, u.scanSoon = nil, true // the next scan requeues the file in order
	case len(finished.waiters) > 0:
		u.failures, u.backoffUntil = 0, time.Time{}
		u.confirmed[r.file] = true
	default:
		u.failures, u.backoffUntil = 0, time.Time{}
		u.mark(r.file)
	}
}

// retryDelay returns how long uploads of unrequested files pause after a failure. Another cluster's repository is
// retried often, because an operator who has claimed it is waiting, and an attempt only reads from it.
func retryDelay(err error, failures int) time.Duration {
	if errors.Is(err, backup.ErrForeign) {
		return backoff.Delay(minBackoff, scanInterval, failures)
	}
	return backoff.Delay(minBackoff, maxBackoff, failures)
}

// startUploads starts as many uploads as the throttle allows. Files that PostgreSQL has requested take priority.
func (u *uploader) startUploads(ctx context.Context) {
	limit := u.throttle.uploads()
	for len(u.queue) > 0 && len(u.running) < limit {
		request := u.queue[0]
		u.queue = u.queue[1:]
		if running := u.running[request.file]; running != nil {
			running.waiters = append(running.waiters, request.reply)
			continue
		}
		u.start(ctx, request.file, request.reply)
	}
	now := time.Now()
	hasCapacity := len(u.running) < limit && !now.Before(u.backoffUntil)
	if !hasCapacity || u.cfg.Role() != Primary || !u.cfg.Forwarder.begun() {
		return
	}
	if len(u.ready) == 0 && u.scanDue(now) {
		u.ready = u.scan(now)
	}
	for len(u.ready) > 0 && len(u.running) < limit {
		file := u.ready[0]
		u.ready = u.ready[1:]
		if u.running[file] == nil && !u.marked[file] && !u.confirmed[file] {
			u.start(ctx, file)
		}
	}
}

// idleTime returns how long Run may sleep if no request or result arrives.
func (u *uploader) idleTime(now time.Time) time.Duration {
	switch {
	case u.batch != nil:
		return rolePollInterval
	case now.Before(u.backoffUntil):
		return u.backoffUntil.Sub(now)
	case u.scanSoon && u.cfg.Role() == Primary && u.cfg.Forwarder.begun():
		return minScanInterval
	}
	return scanInterval
}

func (u *uploader) scanDue(now time.Time) bool {
	since := now.Sub(u.lastScan)
	return since >= scanInterval || u.scanSoon && since >= minScanInterval
}

// scan returns the files to archive and drops the state of files that are no longer ready.
func (u *uploader) scan(now time.Time) []string {
	u.lastScan, u.scanSoon = now, false
	ready, err := readyFiles(u.cfg.User, u.cfg.Dir())
	if err != nil {
		return nil // the directory is missing while the data directory is being replaced
	}
	isReady := make(map[string]bool, len(ready))
	for _, file := range ready {
		isReady[file] = true
	}
	for file := range u.marked {
		if !isReady[file] {
			u.unmark(file)
		}
	}
	maps.DeleteFunc(u.confirmed, func(file string, _ bool) bool { return !isReady[file] })
	return ready
}

// mark creates the marker for a file that became durable before PostgreSQL requested it, and wakes its archiver.
func (u *uploader) mark(file string) {
	u.marked[file] = true
	hasMarker := u.cfg.MarkerDir != "" && u.cfg.User.CreateFlag(filepath.Join(u.cfg.MarkerDir, file)) == nil
	// Without its marker, PostgreSQL sends a request for the file. A batch before each would limit the archive's rate.
	if !hasMarker || !u.isFilled(file) {
		u.awaited = max(u.awaited, file)
	}
	// PostgreSQL's archiver needs no signal if its last request succeeded, or if it has been woken since.
	if u.cfg.Wake != nil && !u.awake.Swap(true) {
		u.cfg.Wake()
	}
}

func (u *uploader) unmark(file string) {
	delete(u.marked, file)
	if u.cfg.MarkerDir != "" {
		_ = u.cfg.User.Remove(filepath.Join(u.cfg.MarkerDir, file))
	}
}

// start uploads a file in the background.
func (u *uploader) start(ctx context.Context, file string, waiters ...chan error) {
	u.running[file] = &upload{waiters: waiters}
	// Divide the compression workers among the pending files. A single file gets all of them.
	workers := max(1, u.cfg.Workers.compressors()/(len(u.running)+len(u.queue)+len(u.ready)))
	go func() {
		ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
		defer cancel()
		u.results <- u.storeOrOmit(ctx, file, workers)
	}()
}

// storeOrOmit stores a file of a primary. PostgreSQL archives in order, so a rejected file blocks all later ones. It is
// therefore omitted if recovery along the server's history never reads it.
//
// PostgreSQL offers every file that has the name of an old segment. That includes a recycled file which was never
// written, because its timeline ended just before it; see RemoveNonParentXlogFiles in xlog.c.
func (a *Archiver) storeOrOmit(ctx context.Context, file string, workers int) uploadResult {
	if name, err := pg.ParseWALFile(file); err == nil && a.onlyReserves(name) {
		return uploadResult{file: file, omitted: true}
	}
	err := a.store(ctx, file, workers)
	if _, isRejected := errors.AsType[fileError](err); !isRejected {
		return uploadResult{file: file, err: err}
	}
	local, readErr := readLocalWAL(a.cfg.User, a.cfg.Dir())
	if readErr != nil || !local.isSuperseded(file) {
		return uploadResult{file: file, err: err}
	}
	a.cfg.Logger.Info().Str("file", file).Msg("did not archive an unusable WAL file outside the server's history")
	return uploadResult{file: file, omitted: true}
}
