package localpg

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// walMover moves the WAL to the assigned wal_dir. If that is impossible, the server runs with its WAL in the old place,
// as it runs with its old settings if it rejects the new ones. It is safe for concurrent use.
type walMover struct {
	failed atomic.Pointer[failedMove]
}

// failedMove is a move that failed although its check had passed. Each attempt keeps the server down, so it is repeated
// only for another assignment, such as that of ramctrl nodes restart.
type failedMove struct {
	serial uint64
	err    error
}

// move moves the WAL of the stopped server. It leaves a failure of the copy to observe, so that the start follows at once.
func (w *walMover) move(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	err := inst.Data.WALLink.Move(ctx, a.Server.WALDir)
	stillStopping := errors.Is(err, datadir.ErrRunning) || errors.Is(err, flock.ErrLocked)
	if err == nil || ctx.Err() != nil || stillStopping {
		return err
	}
	w.failed.Store(&failedMove{a.Serial, err})
	return nil
}

// observe records in observed whether a pending move is impossible. For a running server, it reports wal_dir as rejected.
// The leader then postpones the restart, for which it would hold the primary's clients, until the disk is usable.
func (w *walMover) observe(inst *instance.Instance, a state.Assignment, observed *nodeplan.HostState) {
	isAssigned := a.Serial > 0
	if !isAssigned || !state.MustMoveWAL(a, observed.Data) {
		return
	}
	err := inst.Data.WALLink.CheckMove(a.Server.WALDir)
	if failed := w.failed.Load(); err == nil && failed != nil && failed.serial == a.Serial {
		err = failed.err
	}
	if err == nil {
		return
	}
	observed.WALMoveBlocked = true
	if observed.Rejected == nil && observed.Server.State == pg.ServerRunning {
		observed.Rejected = &state.RejectedSettings{Names: []string{"wal_dir"}, Reason: err.Error()}
	}
}
