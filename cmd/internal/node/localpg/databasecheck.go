package localpg

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// databaseCheckInterval is the time between two checks of the databases. diagnoseInterval applies instead while
	// there are findings, so that a repair is noticed soon.
	databaseCheckInterval = time.Minute
	// databaseCheckPause is the minimum pause after a check, as a multiple of its duration, up to
	// maxDatabaseCheckPause. It limits the load on a server with many databases.
	databaseCheckPause    = 5
	maxDatabaseCheckPause = 10 * time.Minute
)

// DatabaseChecker checks the databases of the local server for requirements that this host does not meet, and for broken
// sequences. It has its own goroutine, because it may open a session in every database.
type DatabaseChecker struct {
	log    zerolog.Logger
	server *local.Server
	latest *local.Latest

	result atomic.Pointer[checkedDatabases]
}

// checkedDatabases is the result of a check of the postmaster with the given PID. It is never modified.
type checkedDatabases struct {
	pid   int
	found pg.DatabaseCheck
}

// serverRun identifies the time from a start or a promotion of a server to the next.
type serverRun struct {
	pid      int
	recovery bool
}

// failureStreak is the time of the first of several consecutive checks that have failed. It is zero after a success.
// The time of the last success would not do, because a whole databaseCheckInterval follows it.
type failureStreak struct{ since time.Time }

// note adds the result of a check, and reports whether it replaces the previous one. A failure does so only once it has
// lasted for diagnoseGrace, because a check may coincide with the shutdown of a restart.
func (s *failureStreak) note(found pg.DatabaseCheck, began time.Time) (isReported bool) {
	if found.Error == "" {
		s.since = time.Time{}
		return true
	}
	if s.since.IsZero() {
		s.since = began
	}
	return began.Sub(s.since) >= diagnoseGrace
}

// Run checks the databases after each start and promotion, and then periodically. It returns nil when ctx is done.
func (dc *DatabaseChecker) Run(ctx context.Context) error {
	var run serverRun
	var due time.Time
	var failures failureStreak
	sequences := false // they break only at the end of recovery, so one check without findings is sufficient
	for local.Tick(ctx, shortInterval) {
		inst, server := dc.server.Opened(), dc.latest.Observation().Server
		// A server without a guard was not started by ramd.
		if inst == nil || server.State != pg.ServerRunning || !server.Guarded {
			continue
		}
		// A standby without an upstream may be about to be promoted.
		if server.Recovery && !server.Receiver.Streaming() {
			continue
		}
		began := time.Now()
		if current := (serverRun{server.PID, server.Recovery}); current != run {
			// The server has been started or promoted.
			run = current
			due = began
			failures = failureStreak{}
			sequences = !server.Recovery
		}
		if began.Before(due) {
			continue
		}
		found := inst.Monitor.CheckDatabases(ctx, sequences)
		if found.Error != "" {
			dc.log.Debug().Str("error", found.Error).Msg("could not check the databases; retrying")
		} else {
			sequences = len(found.BrokenSequences) > 0
		}
		if failures.note(found, began) {
			dc.result.Store(&checkedDatabases{server.PID, found})
		}
		interval := diagnoseInterval
		if found.Error == "" && len(found.Incompatibilities)+len(found.BrokenSequences) == 0 {
			interval = databaseCheckInterval
		}
		pause := min(databaseCheckPause*time.Since(began), maxDatabaseCheckPause) // in proportion to the check's cost
		due = time.Now().Add(max(interval, pause))
	}
	return nil
}

// AddToReport sets state.Report.Databases, if the latest check was of the server that the report shows.
func (dc *DatabaseChecker) AddToReport(r *state.Report) {
	if result := dc.result.Load(); result != nil && result.pid == r.Server.PID {
		r.Databases = &result.found
	}
}
