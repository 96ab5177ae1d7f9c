package daemon

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/raftstore"
)

// leaderLoops runs the loops that only the Raft leader has.
type leaderLoops struct {
	leader *leading
	log    zerolog.Logger
	// searched is closed when this node has searched for a takeover.
	searched <-chan struct{}
	// createRecord creates the initial cluster state, unless it exists.
	createRecord func(context.Context) error
	// deciding are the further loops that use Raft, and notifying those that may wait for a remote service. All of them
	// return when their context is done.
	deciding, notifying []func(context.Context)

	// runningDeciders and runningNotifiers track the goroutines of these loops. Stepping down waits for neither.
	runningDeciders, runningNotifiers sync.WaitGroup
}

// lead runs the leader's main loop and its further loops until ctx is done, which happens when this node loses its
// leadership. It first waits until this node has searched for a takeover by another site, and creates the cluster state
// of a new cluster.
func (l *leaderLoops) lead(ctx context.Context) error {
	select {
	case <-l.searched: // a site that returns after a takeover must not start its primary
	case <-ctx.Done():
		return nil
	}
	if err := l.createRecord(ctx); err != nil {
		l.log.Warn().Err(err).Msg("could not create the cluster state; retrying")
		clock.Sleep(ctx, time.Second)
		// For this error, Lead calls lead again if this node is still the leader.
		return &raftstore.NotLeaderError{}
	}
	l.leader.active.Store(true)
	defer l.leader.active.Store(false)
	for _, loop := range l.notifying {
		l.runningNotifiers.Go(func() { loop(ctx) })
	}
	for _, loop := range l.deciding {
		l.runningDeciders.Go(func() { loop(ctx) })
	}
	return l.leader.Run(ctx)
}

// notifyingTimeout bounds the wait for pending notifications when a membership ends. It is short because PostgreSQL is
// unmanaged until the next membership begins.
const notifyingTimeout = 200 * time.Millisecond

// awaitNotifying waits for the notifying loops, for at most notifyingTimeout. Raft must be closed first, because the other
// nodes elect no new leader while this one sends heartbeats.
func (l *leaderLoops) awaitNotifying() {
	ended := make(chan struct{})
	go func() {
		l.runningNotifiers.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(notifyingTimeout):
	}
}
