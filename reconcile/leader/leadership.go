package leader

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// leadership is the state that one call of Run keeps between rounds.
type leadership struct {
	*Leader
	// restarts limits the restarts of a stopped primary, and limiter all other repetitions.
	limiter, restarts limiter
	observer          *observer
	// waitingFor is what the failover was waiting for in the last round, so that it is
	// logged once.
	waitingFor string
	// lastDecision is when the last decision about the primary was committed.
	lastDecision time.Time
	memory       round.Memory
	// unheardRounds counts the consecutive intervals in which no other node was reachable.
	unheardRounds int
	// replan delivers a value when the plan may have changed without an event. It is nil until that first happens.
	replan <-chan time.Time
	// changeWanted is set if a planned change of the primary is about to begin in this round, as soon as it is prepared.
	changeWanted bool
	// preparing is the preparation of that change, or nil.
	preparing *preparation
	resumedAt time.Time      // when the clients of an orphaned hold were last resumed
	calls     sync.WaitGroup // of Poolers and PrepareShutdown
	holdMu    sync.Mutex     // orders the calls that hold and resume clients
}

// Run leads the cluster until ctx is done, and then returns nil. The caller must cancel ctx when the Raft leadership is
// lost. Each iteration runs one round of decisions (round.Run), and then waits for an event. Reports and backoffs are
// kept only for the duration of the call, so each leadership begins without them.
func (l *Leader) Run(ctx context.Context) error {
	began := time.Now()
	o := &observer{
		id: rand.Text(), peers: l.cfg.Peers, changed: make(chan struct{}, 1), slow: make(chan struct{}, 1),
		reports: state.Reports{Since: began, UnreachableAfter: l.cfg.UnreachableAfter},
	}
	l.observer.Store(o)
	defer o.calls.Wait()
	defer l.observer.Store(nil)
	l.postponed.Store(nil) // forget a planned change that an earlier leadership has postponed
	l.cfg.Logger.Info().Msg("this node is now the Raft leader")
	defer l.cfg.Logger.Info().Msg("this node is no longer the Raft leader")

	lead := leadership{
		Leader: l, limiter: newLimiter(maxStepDelay), restarts: newLimiter(maxRestartDelay), observer: o,
		memory: round.Memory{Began: began},
	}
	defer lead.calls.Wait()
	if l.cfg.FlushDisks != nil {
		o.calls.Go(func() { l.watchDisks(ctx, o) })
	}
	ticker := time.NewTicker(l.cfg.Interval)
	defer ticker.Stop()
	for cause := stateChanged; ; {
		// The channel is taken before the cluster state is read, so that no change is missed.
		changed := l.cfg.Store.Changed()
		lead.changeWanted = false // a round that still wants a planned stop of the primary sets this again
		result := round.Run(&driver{leadership: &lead, ctx: ctx, cause: cause}, &lead.memory)
		cause = stateChanged
		if result.Repeat {
			// A decision about the primary was committed, and clients may be waiting for the next one.
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-o.changed: // a significant report, or a call of Wake
		case <-changed:
		case <-lead.replan:
		case <-time.After(lead.untilFailureCheck()):
			cause = failureCheckDue
		case <-ticker.C:
			cause = intervalElapsed
			// A leader that receives no reports can complete no failover, so it passes the leadership on.
			lead.resignWithoutReports(ctx)
		}
	}
}

func (l *leadership) propose(ctx context.Context, cmd state.Command) error {
	cmd.At = time.Now().UTC()
	cmd.By = l.cfg.Name
	return l.cfg.Store.Propose(ctx, cmd)
}

// push sends new assignments to their nodes.
func (l *leadership) push(assignments []state.Assignment) {
	if l.cfg.Push == nil {
		return
	}
	for _, a := range assignments {
		l.cfg.Push(a.Node, a)
	}
}

// logError logs that a decision was not committed, unless the cause is the loss of leadership.
func (l *leadership) logError(ctx context.Context, action string, err error) {
	switch {
	case errors.Is(err, ErrLeadershipTransferred), ctx.Err() != nil:
	case errors.Is(err, state.ErrStale):
		l.cfg.Logger.Debug().Err(err).Str("action", action).Msg("the cluster state changed before this decision was " +
			"committed; planning again")
	default:
		l.cfg.Logger.Warn().Err(err).Str("action", action).Msg("a decision of the leader could not be committed; planning again")
	}
}
