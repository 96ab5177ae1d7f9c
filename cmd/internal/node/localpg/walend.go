package localpg

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/provision"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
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
	walSubject // when the read began
	cancel     context.CancelFunc
	result     atomic.Pointer[walEnd]
}

// walSubject is everything on which the result of a walRead depends.
type walSubject struct {
	data        pg.DataDirectory
	proof       rejoin.Proof
	isColdStart bool
}

// unwatchedRun returns state.Report.UnwatchedRun. It may read all WAL since the previous checkpoint, so it does that only
// after a cold start, when the disks may come from a snapshot.
func (s walSubject) unwatchedRun(ctx context.Context, inst *instance.Instance) (pg.UnwatchedRun, error) {
	if !s.isColdStart {
		return pg.UnwatchedRun{}, nil
	}
	return provision.UnwatchedRun(ctx, inst, s.proof, s.data)
}

// walEnd has the fields WALEnd and UnwatchedRun of a state.Report.
type walEnd struct {
	position  state.Position
	unwatched pg.UnwatchedRun
}

// end returns state.Report.WALEnd and UnwatchedRun for a data directory, and begins to read its WAL if necessary.
func (w *walEndReader) end(ctx context.Context, inst *instance.Instance, of walSubject) (*state.Position, pg.UnwatchedRun) {
	if w.current != nil && w.current.walSubject == of {
		result := w.current.result.Load()
		return &result.position, result.unwatched
	}
	w.reset()
	ctx, cancel := context.WithCancel(ctx)
	w.current = &walRead{walSubject: of, cancel: cancel}
	w.current.result.Store(&walEnd{})
	go w.read(ctx, inst, w.current)
	return &state.Position{}, pg.UnwatchedRun{}
}

// walReadRetry is the delay before WAL that could not be read is read again.
const walReadRetry = 5 * time.Second

// read stores the end of WAL in r. Until the WAL can be read, the latest checkpoint counts as the end, so that a failover
// can replace the primary.
func (w *walEndReader) read(ctx context.Context, inst *instance.Instance, r *walRead) {
	for {
		timeline, lsn, endErr := inst.Data.WAL.End(ctx)
		if endErr != nil {
			timeline, lsn = r.data.Timeline, r.data.Checkpoint
		}
		unwatched, runErr := r.unwatchedRun(ctx, inst)
		if runErr != nil {
			unwatched = pg.UnwatchedRun{Begin: r.proof.Watched} // any later WAL may have a boundary
		}
		err := cmp.Or(endErr, runErr)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			w.log.Warn().Err(err).Msg("could not read the WAL of the stopped primary; retrying")
		}
		r.result.Store(&walEnd{position: state.Position{Timeline: timeline, LSN: lsn}, unwatched: unwatched})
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
