package localpg

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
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

// serverRun identifies the time from a start or a promotion of a server to the next.
type serverRun struct {
	inst     *instance.Instance
	pid      int
	recovery bool
}

type databasesResult = local.Result[serverRun, *pg.DatabaseCheck]

// newDatabaseCheck returns the check that finds broken sequences, and requirements of the databases that this host does
// not meet. It may open a session in every database.
func newDatabaseCheck(log zerolog.Logger, server *local.Server, latest *local.Latest) local.Worker {
	return local.NewCheck(local.CheckConfig[serverRun, *pg.DatabaseCheck]{
		Name: "the databases", Log: log,
		Subject: func() (serverRun, bool) { return checkableRun(server.Opened(), latest.Observation().Server) },
		Measure: checkDatabases, IntervalAfter: databasesIntervalAfter, Report: reportDatabases,
		Grace: diagnoseGrace, // a check may coincide with the shutdown of a restart
	})
}

// checkableRun returns the current run of a server, and whether its databases may be checked now.
func checkableRun(inst *instance.Instance, server pg.Server) (serverRun, bool) {
	if inst == nil || server.State != pg.ServerRunning {
		return serverRun{}, false
	}
	if !server.Guarded {
		return serverRun{}, false // ramd has not started the server
	}
	if server.Recovery && !server.Receiver.Streaming() {
		return serverRun{}, false // a standby without an upstream may be about to be promoted
	}
	return serverRun{inst, server.PID, server.Recovery}, true
}

func checkDatabases(ctx context.Context, run serverRun, previous *pg.DatabaseCheck) (*pg.DatabaseCheck, error) {
	// Sequences break only at the end of recovery, so one check without findings is sufficient.
	sequencesMayBeBroken := previous == nil || len(previous.BrokenSequences) > 0
	found := run.inst.Monitor.CheckDatabases(ctx, sequencesMayBeBroken && !run.recovery)
	if found.Error != "" {
		return nil, incompleteCheck{&found}
	}
	return &found, nil
}

// incompleteCheck is the error of a check that has failed in some databases. It has the findings in the others.
type incompleteCheck struct{ found *pg.DatabaseCheck }

func (e incompleteCheck) Error() string { return e.found.Error }

// databasesIntervalAfter returns the pause before the next check of the databases. It is shorter after a failure or a
// finding, and longer if the check itself was slow.
func databasesIntervalAfter(latest databasesResult) time.Duration {
	pause := min(databaseCheckPause*latest.Took, maxDatabaseCheckPause)
	if latest.Failures > 0 {
		return max(pause, diagnoseInterval)
	}
	if len(latest.Value.Incompatibilities)+len(latest.Value.BrokenSequences) > 0 {
		return max(pause, diagnoseInterval)
	}
	return max(pause, databaseCheckInterval)
}

// reportDatabases sets state.Report.Databases, if the latest check was of the server that the report shows.
func reportDatabases(r *state.Report, latest databasesResult) {
	if latest.Subject.pid != r.Server.PID {
		return
	}
	r.Databases = latest.Value
	if incomplete, ok := errors.AsType[incompleteCheck](latest.Err); ok {
		r.Databases = incomplete.found
	}
}
