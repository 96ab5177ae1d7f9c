package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
)

const (
	// requestLimit is how long one restore_command of a standby waits for the repository. Meanwhile, PostgreSQL neither
	// connects to its upstream nor replays its own WAL. It is below the wait after which replay counts as stuck
	// (pg.ReplayWait.StuckAfter).
	requestLimit = 2 * time.Second
	// cacheWait is the least time that a request waits. It suffices for a segment that has been prefetched.
	cacheWait = 50 * time.Millisecond
	// downloadLimit ends a download that hangs, so that a later request can begin another.
	downloadLimit = 10 * time.Minute
	// maxDownloads limits the downloads that are running or unclaimed. One may occupy a thread and the space of a segment.
	maxDownloads = 16
)

var errSlowArchive = errors.New("the repository responds too slowly")

// downloads separates a standby's restore_command from the repository, which may be slow or hang. A download continues
// after its request has failed, and a later request receives its result. Only a server in standby mode may be served in
// this way: it repeats a failed request, while any other recovery would end there. It is safe for concurrent use.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#STANDBY-SERVER-OPERATION.
type downloads struct {
	// open returns a file of the archive, or wal.ErrNotFound.
	open   func(ctx context.Context, name string) (*os.File, error)
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex           // guards the fields below
	pending map[string]*download // by file name
	// histories has the timeline history files that were downloaded. PostgreSQL follows a new timeline only if two
	// requests for its history succeed in a row.
	histories map[string]*os.File
}

// download is one call of downloads.open. file and err are set when done is closed.
type download struct {
	began time.Time
	done  chan struct{}
	file  *os.File
	err   error
}

func (d *download) isDone() bool {
	select {
	case <-d.done:
		return true
	default:
		return false
	}
}

// newDownloads returns a downloads that works until ctx is done or close is called.
func newDownloads(ctx context.Context, open func(context.Context, string) (*os.File, error)) *downloads {
	d := &downloads{open: open, pending: map[string]*download{}, histories: map[string]*os.File{}}
	d.ctx, d.cancel = context.WithCancel(ctx)
	return d
}

// close cancels the downloads, and ends the requests that wait for them.
func (d *downloads) close() {
	d.cancel()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.discardUnclaimed()
	for _, file := range d.histories {
		file.Close()
	}
	clear(d.histories)
}

// fetchPromptly is like fetch, but waits only until the oldest running download has taken requestLimit. PostgreSQL
// requests even the segments that it has itself, so a hanging repository would otherwise delay each of them.
func (d *downloads) fetchPromptly(name string) (*os.File, error) {
	wait := requestLimit
	d.mu.Lock()
	for _, p := range d.pending {
		if !p.isDone() {
			wait = min(wait, requestLimit-time.Since(p.began))
		}
	}
	d.mu.Unlock()
	return d.fetch(name, max(wait, cacheWait))
}

// fetch returns a file, which the caller must close. It returns errSlowArchive if the download has not ended after
// wait, and wal.ErrNotFound after close.
func (d *downloads) fetch(name string, wait time.Duration) (*os.File, error) {
	if p := d.start(name); p != nil {
		select {
		case <-p.done:
		case <-d.ctx.Done():
		case <-time.After(wait):
		}
	}
	return d.claim(name)
}

// start returns the download of a file, and begins it if necessary. It returns nil if there is none to wait for.
func (d *downloads) start(name string) *download {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending[name] != nil || d.histories[name] != nil || d.ctx.Err() != nil {
		return d.pending[name]
	}
	if len(d.pending) >= maxDownloads {
		d.discardUnclaimed()
	}
	if len(d.pending) >= maxDownloads {
		return nil
	}
	p := &download{began: time.Now(), done: make(chan struct{})}
	d.pending[name] = p
	go func() {
		ctx, cancel := context.WithTimeout(d.ctx, downloadLimit)
		defer cancel()
		file, err := d.open(ctx, name)
		d.mu.Lock()
		defer d.mu.Unlock()
		p.file = file
		p.err = err
		close(p.done)
		if d.ctx.Err() != nil {
			d.discardUnclaimed()
		}
	}()
	return p
}

// claim returns the result of a download without waiting. Errors are as for fetch.
func (d *downloads) claim(name string) (*os.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ctx.Err() != nil {
		return nil, wal.ErrNotFound
	}
	if history := d.histories[name]; history != nil {
		return reopen(history)
	}
	p := d.pending[name]
	if p == nil || !p.isDone() {
		return nil, errSlowArchive
	}
	delete(d.pending, name)
	parsed, _ := pg.ParseWALFile(name)
	if p.file == nil || parsed.Kind != pg.TimelineHistoryFile {
		return p.file, p.err
	}
	d.histories[name] = p.file
	return reopen(p.file)
}

// discardUnclaimed removes the downloads that have ended. The caller holds mu.
func (d *downloads) discardUnclaimed() {
	maps.DeleteFunc(d.pending, func(_ string, p *download) bool {
		if !p.isDone() {
			return false
		}
		_ = p.file.Close() // it may be nil
		return true
	})
}

// reopen opens a file again, with a position of its own. The file may be unlinked.
func reopen(file *os.File) (*os.File, error) {
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", file.Fd()))
}
