package localpg

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
)

// walEndReader finds the end of a stopped primary's WAL. It reads in the background, because that can take seconds and
// a failover does not need the result. Only the agent's goroutine calls it.
type walEndReader struct {
	log zerolog.Logger
	// done is called when the result is available.
	done func()
	// current is nil unless a read has begun since the last call of reset.
	current *walRead
}

type walRead struct {
	data   pg.DataDirectory // when the read began
	cancel context.CancelFunc
	end    atomic.Pointer[state.Position]
}

// end returns state.Report.WALEnd for a data directory, and begins to read its WAL if necessary.
func (w *walEndReader) end(ctx context.Context, inst *instance.Instance, data pg.DataDirectory) *state.Position {
	if w.current != nil && w.current.data == data {
		return w.current.end.Load()
	}
	w.reset()
	ctx, cancel := context.WithCancel(ctx)
	read, pending := &walRead{data: data, cancel: cancel}, &state.Position{}
	read.end.Store(pending)
	w.current = read
	go w.read(ctx, inst, read)
	return pending
}

// walReadRetry is the delay before WAL that could not be read is read again.
const walReadRetry = 5 * time.Second

// read stores the end of WAL in r. Until the WAL can be read, the latest checkpoint counts as the end, so that a failover
// can replace the primary.
func (w *walEndReader) read(ctx context.Context, inst *instance.Instance, r *walRead) {
	for {
		timeline, lsn, err := inst.Data.WAL.End(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			w.log.Warn().Err(err).Msg("could not read the WAL of the stopped primary; retrying")
			timeline, lsn = r.data.Timeline, r.data.Checkpoint
		}
		r.end.Store(&state.Position{Timeline: timeline, LSN: lsn})
		w.done()
		if err == nil || !clock.Sleep(ctx, walReadRetry) {
			return
		}
	}
}

// reset discards the result. It must be called whenever the WAL may change.
func (w *walEndReader) reset() {
	if w.current != nil {
		w.current.cancel()
		w.current = nil
	}
}
