// Package tablestats restores autovacuum's counters on the local primary after a promotion, a restore or a crash.
package tablestats

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/recount"
	"github.com/ramhq/ram/reconcile/nodeplan"
)

// maxRetryDelay limits the delay before postponed tables are retried.
const maxRetryDelay = time.Hour

// Restorer runs package recount whenever the local server may have lost its counters.
type Restorer struct {
	env    local.Environment
	server *local.Server
	latest *local.Latest
}

// New returns a Restorer that does nothing until Run is called.
func New(env local.Environment, server *local.Server, latest *local.Latest) *Restorer {
	return &Restorer{env: env, server: server, latest: latest}
}

// period identifies a time in which a primary keeps its counters. The zero value means that there is no work.
type period struct{ pid, crashes int }

func (r *Restorer) period() period {
	server := r.latest.Observation().Server
	if r.server.Opened() == nil || !nodeplan.RecountsTables(r.env.Record(), r.latest.Assignment(), server) {
		return period{}
	}
	return period{pid: server.PID, crashes: server.Crashes}
}

// Run restores the counters until ctx is done. It always returns nil.
func (r *Restorer) Run(ctx context.Context) error {
	local.RunTasks(ctx, r.env, r.latest, r.period, func(ctx context.Context, _ period) { r.restore(ctx) })
	return nil
}

// restore returns when no table is pending, or ctx is done.
func (r *Restorer) restore(ctx context.Context) {
	defer r.warn(nil)
	server := recount.Server{Connect: r.server.Opened().Sessions.ConnectTo, Log: r.env.Log}
	naptime, err := server.Naptime(ctx)
	if err != nil {
		naptime = time.Minute // PostgreSQL's default; Recount reports a lasting error
	}
	// Autovacuum might have waited as long. Meanwhile the clients reconnect, and the standbys catch up.
	for attempt := 0; clock.Sleep(ctx, backoff.Delay(naptime, maxRetryDelay, attempt)); attempt++ {
		result, err := server.Recount(ctx)
		if ctx.Err() != nil {
			return
		}
		if attempt > 0 { // the first attempt may have met a shutdown
			r.warn(err)
		}
		if result != (recount.Result{}) {
			r.env.Log.Info().Int("done", result.Done).Int("postponed", result.Postponed).
				Msg("processed the tables whose autovacuum counters were lost")
		}
		if err == nil && result.Postponed == 0 {
			return
		}
	}
}

func (r *Restorer) warn(err error) {
	r.env.Warnings.Update(r.env.Log, err, "could not restore the counters of autovacuum",
		"correct the error, and run vacuumdb --all --analyze")
}
