package backup

import (
	"context"
	"errors"
	"io"
	"time"
)

// timeouts holds the time limits for store operations. Both must be nonzero.
type timeouts struct {
	request time.Duration // for small requests: open, list, remove, or one Read
	upload  time.Duration // for uploading a few megabytes, including retries
}

func defaultTimeouts() timeouts { return timeouts{request: 2 * time.Minute, upload: 5 * time.Minute} }

// errTimeout is the cause with which a watchdog cancels its context.
var errTimeout = errors.New("the request timed out")

// A watchdog cancels a context when a single step exceeds a timeout. It is not safe for concurrent use.
type watchdog struct {
	cancel context.CancelCauseFunc
	timer  *time.Timer
	limit  time.Duration
}

// withWatchdog returns a context that is canceled if any step, delimited by calls to begin and end, takes longer than
// limit. The caller must call the watchdog's cancel function.
func withWatchdog(ctx context.Context, limit time.Duration) (context.Context, *watchdog) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { cancel(errTimeout) })
	timer.Stop()
	return ctx, &watchdog{cancel: cancel, timer: timer, limit: limit}
}

func (w *watchdog) begin() { w.timer.Reset(w.limit) }
func (w *watchdog) end()   { w.timer.Stop() }

// watchedBody is a download with a timeout on each Read.
type watchedBody struct {
	ctx   context.Context // the download's context
	watch *watchdog
	r     io.ReadCloser
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.watch.begin()
	n, err := b.r.Read(p)
	b.watch.end()
	if err != io.EOF {
		err = orTimeout(b.ctx, err)
	}
	return n, err
}

func (b *watchedBody) Close() error {
	b.watch.cancel(nil)
	return b.r.Close()
}
