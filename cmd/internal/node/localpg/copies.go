package localpg

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/standby"
)

// postmaster identifies the time from one start of a server to the next, across a promotion.
type postmaster struct {
	inst *instance.Instance
	pid  int
}

// newCopyCheck returns the check that calls instance.Replication.PersistCopies whenever a standby has replayed WAL, and
// once on a primary, which may just have been promoted. Its fact is whether that last call has succeeded.
func newCopyCheck(log zerolog.Logger, server *local.Server, latest *local.Latest) local.Worker {
	type progress struct {
		recovery bool
		replayed pg.LSN
	}
	return local.NewCheck(local.CheckConfig[postmaster, bool]{
		Name: "copied databases", Log: log, Interval: time.Minute,
		Subject: func() (postmaster, bool) {
			inst, observed := server.Opened(), latest.Observation().Server
			return postmaster{inst, observed.PID}, inst != nil && observed.State == pg.ServerRunning && observed.Guarded
		},
		Trigger: func() any {
			observed := latest.Observation().Server
			return progress{observed.Recovery, observed.ReplayLSN}
		},
		Measure: func(ctx context.Context, p postmaster, done bool) (bool, error) {
			if done {
				return true, nil // a primary performs the checkpoints for its own copies
			}
			isPrimary := !latest.Observation().Server.Recovery
			return isPrimary, persistCopies(ctx, p.inst)
		},
	})
}

// persistCopies calls instance.Replication.PersistCopies.
func persistCopies(ctx context.Context, inst *instance.Instance) error {
	return inst.Replication.PersistCopies(ctx, func(replayed pg.LSN) (bool, error) { return repeatsCopy(ctx, inst, replayed) })
}

// repeatsCopy reports whether the running server would repeat the file copy of a database if it crashed now. replayed is as
// for standby.CheckWhileRunning.
func repeatsCopy(ctx context.Context, inst *instance.Instance, replayed pg.LSN) (bool, error) {
	templates, err := standby.CheckWhileRunning(ctx, inst.Data, replayed, wal.CheckCopies)
	if errors.Is(err, wal.ErrOutdatedCopy) {
		return true, nil
	}
	return len(templates) > 0, err
}

// persistCopiesTimeout limits one wait for the restartpoint before a promotion, and the time for which a shutdown before a
// kill may make no progress. The cluster accepts no writes during either.
const persistCopiesTimeout = 20 * time.Second

// persistCopiesBeforePromotion must precede a promotion, because the copy check may not have seen the latest WAL. It returns
// an error if a crash would still repeat a copy. No check precedes the start of a primary, so such a server must remain a
// standby. After any other failure, the copy check retries on the new primary.
func (m *Manager) persistCopiesBeforePromotion(ctx context.Context, inst *instance.Instance) error {
	if m.latest.Observation().Server.AwaitsSnapshot() {
		return nil // the server accepts no connections, so the copy check follows its promotion
	}
	limited, cancel := context.WithTimeout(ctx, persistCopiesTimeout)
	defer cancel()
	err := persistCopies(limited, inst)
	if err == nil {
		return nil
	}
	repeats, walErr := repeatsCopy(ctx, inst, 0)
	if repeats {
		return fmt.Errorf("the promotion must wait for a restartpoint, because a database was copied as files: %w", err)
	}
	m.env.Log.Info().Err(errors.Join(err, walErr)).Msg("postponing the checkpoint for new databases until after the promotion")
	return ctx.Err()
}

// persistCopiesBeforeKill must precede the kill of a standby. One that awaits a snapshot accepts no session, and so has
// performed no restartpoint for the copies that it has replayed. If there is such a copy, a fast shutdown performs one.
func (m *Manager) persistCopiesBeforeKill(ctx context.Context, inst *instance.Instance) error {
	if !m.latest.Observation().Server.AwaitsSnapshot() {
		return nil // its replay is stuck, and a shutdown would wait for that
	}
	// If the WAL cannot be read, the check before the next start reports that.
	if repeats, _ := repeatsCopy(ctx, inst, 0); !repeats {
		return ctx.Err()
	}
	return inst.Process.Stop(ctx, guard.Fast, persistCopiesTimeout)
}
