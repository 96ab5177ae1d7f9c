package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
)

// serverCalls serves the calls of operators' requests that concern this node's PostgreSQL server.
type serverCalls struct {
	host          *localpg.Manager // nil on a witness
	currentReport func() state.Report
	log           zerolog.Logger
}

// checkRestore handles operator.Calls.CheckRestore.
func (s serverCalls) checkRestore(ctx context.Context, a state.Assignment) (blocker string, err error) {
	if s.host == nil {
		return "", nil
	}
	return s.host.CheckRestore(ctx, a), nil
}

// switchWAL handles operator.Calls.SwitchWAL.
func (s serverCalls) switchWAL(ctx context.Context, _ struct{}) (pg.LSN, error) {
	if s.host == nil {
		return 0, errWitness
	}
	inst, err := s.host.Server.Instance(ctx)
	if err != nil {
		return 0, err
	}
	return inst.Replication.SwitchWAL(ctx)
}

// storeLostWAL handles operator.Calls.StoreLostWAL.
func (s serverCalls) storeLostWAL(ctx context.Context, last string) (struct{}, error) {
	if s.host == nil {
		return struct{}{}, errWitness
	}
	return struct{}{}, s.host.Archive.StoreLost(ctx, last)
}

// primaryOnly handles operator.Calls.PrimaryOnly.
func (s serverCalls) primaryOnly(ctx context.Context, _ struct{}) (pg.PrimaryOnly, error) {
	if s.host == nil {
		return pg.PrimaryOnly{}, nil
	}
	return s.host.PrimaryOnly(ctx), nil
}

// findDrift handles operator.Calls.FindDrift.
func (s serverCalls) findDrift(ctx context.Context, q state.DriftQuery) (state.ObjectDrift, error) {
	if s.host == nil {
		return state.ObjectDrift{}, errors.New("a witness has no databases")
	}
	return s.host.Objects.FindDrift(ctx, q)
}

// tryStart handles operator.Calls.TryStart.
func (s serverCalls) tryStart(ctx context.Context, a state.Assignment) (blocker string, err error) {
	if s.host == nil {
		return "", nil
	}
	return s.host.TryStart(ctx, a)
}

// checkClaim handles operator.Calls.CheckClaim. It checks that this primary's WAL can continue the archive in a
// repository.
func (s serverCalls) checkClaim(ctx context.Context, repository string) (blocker string, err error) {
	if s.host == nil {
		return "", errors.New("a witness has no WAL")
	}
	// A single observation can fail on a busy host.
	var server pg.Server
	clock.PollFor(ctx, 10*time.Second, 100*time.Millisecond, func() bool {
		server = s.currentReport().Server
		return server.State == pg.ServerRunning
	})
	return s.host.Checker.CheckClaim(ctx, repository, server)
}

// checkUpgrade handles operator.Calls.CheckUpgrade.
func (s serverCalls) checkUpgrade(_ context.Context, r peer.CheckUpgradeRequest) (struct{}, error) {
	if s.host == nil {
		return struct{}{}, errors.New("its ramd was started as a witness: restart it with the current spec")
	}
	s.host.Upgrades.Check(r.ID, &r.Spec)
	return struct{}{}, nil
}

// readSessions handles operator.Calls.ReadSessions.
func (s serverCalls) readSessions(ctx context.Context, withStatements bool) (pg.Activity, error) {
	inst, err := openedInstance(s.host)
	if err != nil {
		return pg.Activity{}, err
	}
	return inst.Monitor.Activity(ctx, withStatements)
}

var errWitnessHasNoServer = errors.New("a witness has no PostgreSQL server")

// recentWork handles operator.Calls.RecentWork.
func (s serverCalls) recentWork(_ context.Context, since time.Time) ([]contention.Work, error) {
	if s.host == nil {
		return nil, errWitnessHasNoServer
	}
	return s.host.WorkLog.RecentWork(since)
}

// signalSession handles operator.Calls.SignalSession.
func (s serverCalls) signalSession(ctx context.Context, signal pg.BackendSignal) (rejection string, err error) {
	inst, err := openedInstance(s.host)
	if err != nil {
		return "", err
	}
	return inst.Monitor.Signal(ctx, signal)
}

// removeKeptTimeout is how long a request waits for a node to delete retained files. The deletion continues in the
// background afterwards.
const removeKeptTimeout = 15 * time.Second

// removeKept handles operator.Calls.RemoveKept. It deletes files that ram has set aside, such as an old data directory.
// done is false if the deletion is still in progress.
func (s serverCalls) removeKept(ctx context.Context, paths []string) (done bool, err error) {
	// A witness has no such files.
	if s.host == nil {
		return true, nil
	}
	ended := make(chan error, 1)
	go func() {
		err := s.host.RemoveKept(context.WithoutCancel(ctx), paths)
		if err != nil {
			s.log.Warn().Err(err).Msg("could not delete retained files")
		}
		ended <- err
	}()
	select {
	case err := <-ended:
		return true, err
	case <-time.After(removeKeptTimeout):
		return false, nil
	}
}

// openedInstance returns the PostgreSQL instance of a host without doing I/O. host is nil on a witness.
func openedInstance(host *localpg.Manager) (*instance.Instance, error) {
	if host == nil {
		return nil, errWitnessHasNoServer
	}
	inst := host.Server.Opened()
	if inst == nil {
		return nil, errors.New("PostgreSQL has not been observed yet")
	}
	return inst, nil
}

// firstUnarchivedFormat is the first format in which members handle the call of registerFirstUnarchived.
const firstUnarchivedFormat = 9

// registerFirstUnarchived registers the call that returns how far a primary has archived its WAL, and returns the
// function that makes the call. host returns nil on a witness.
func registerFirstUnarchived(p peers, host func() *localpg.Manager) func(context.Context, string) (string, error) {
	call := peer.Register(p.router(), "first-unarchived", func(ctx context.Context, _ struct{}) (string, error) {
		if host() == nil {
			return "", errWitness
		}
		return host().Archive.FirstUnarchived(ctx)
	})
	return func(ctx context.Context, node string) (string, error) {
		if node != p.node && p.record().Format < firstUnarchivedFormat {
			return "", errors.ErrUnsupported // the other node may have an older ramd
		}
		return call(ctx, node, struct{}{})
	}
}
