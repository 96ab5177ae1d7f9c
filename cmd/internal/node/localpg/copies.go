package localpg

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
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
			return isPrimary, p.inst.Replication.PersistCopies(ctx)
		},
	})
}

// persistCopiesTimeout limits the restartpoint before a promotion, during which the cluster accepts no writes.
const persistCopiesTimeout = 20 * time.Second

// persistCopies precedes a promotion, because the copy check may not have seen the latest WAL. A failure does not prevent
// the promotion, after which that check retries. The only error is that of ctx.
func (m *Manager) persistCopies(ctx context.Context, inst *instance.Instance) error {
	if m.latest.Observation().Server.AwaitsSnapshot() {
		return nil // the server accepts no connections
	}
	limited, cancel := context.WithTimeout(ctx, persistCopiesTimeout)
	defer cancel()
	if err := inst.Replication.PersistCopies(limited); err != nil {
		m.env.Log.Info().Err(err).Msg("postponing the checkpoint for new databases until after the promotion")
	}
	return ctx.Err()
}
