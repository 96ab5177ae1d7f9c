package daemon

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
)

// membership is one membership of this ramd in its cluster: from opening the Raft directory until ramd stops, or the node
// is removed from the cluster. It only holds the parts, which openMembership connects. No part refers to the membership.
type membership struct {
	// These fields are this node's copy of the cluster state, and its connections to the other members.
	identity *peer.IdentityFile
	raft     *raftstore.Store
	store    statestore.Store // the cluster state, replicated by raft
	peers    peers

	joiner      *joiner
	voter       *voter
	leader      *leading
	leaderLoops *leaderLoops
	link        *leaderLink
	lastLeader  *lastLeader
	instructor  *instructor

	agent    *agent.Agent
	reporter *reporter
	local    localServices
	secrets  *secretsWriter

	operator    operator.Services
	fileChanges *fileChanges
	health      healthChecks
	backend     api.Backend
	apiHandler  http.Handler // serves operators and load balancers

	// loops run for the whole membership. An error of any loop ends the membership.
	loops []func(context.Context) error
	// ended is closed when this membership stops receiving requests. See Daemon.endMembership.
	ended chan struct{}
}

// atomicString is a string that several goroutines read and write.
type atomicString struct{ v atomic.Pointer[string] }

func (s *atomicString) Load() string {
	if p := s.v.Load(); p != nil {
		return *p
	}
	return ""
}

func (s *atomicString) Store(value string) { s.v.Store(&value) }

var (
	// errRemoved ends the membership of a node that was removed from the cluster.
	errRemoved = errors.New("removed from the cluster")
	// errOldTimeouts ends a membership so that the next one opens Raft with new timeouts.
	errOldTimeouts = errors.New("the Raft timeouts no longer match failover.detect")
)

// run returns nil when ctx is done, errRemoved if the node was removed, and errOldTimeouts or
// raftstore.ErrOverwritten if Raft must be reopened. A takeover ends it with a *founding or a *supersession. Any other
// error is fatal.
func (m *membership) run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, loop := range m.loops {
		group.Go(func() error { return loop(ctx) })
	}
	err := group.Wait()
	// A removal cancels ctx, so the goroutines do not return it as their error.
	if cause := context.Cause(ctx); errors.Is(cause, errRemoved) {
		return cause
	}
	return err
}

// close releases the resources of openMembership. It must be called after Daemon.runUnlessBlocked has returned.
func (m *membership) close(log zerolog.Logger) {
	m.leaderLoops.runningDeciders.Wait()
	m.instructor.pushes.Wait()
	m.peers.client.Close()
	m.voter.close()
	m.local.close()
	if err := m.raft.Close(); err != nil && !errors.Is(err, raftstore.ErrClosed) {
		log.Warn().Err(err).Msg("could not close the Raft store")
	}
	m.leaderLoops.awaitNotifying()
}
