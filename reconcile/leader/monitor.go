package leader

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// Peers asks the voters and the other nodes about the primary. The methods may be called
// concurrently, and end with their context.
//
// The implementation also calls Leader.Wake when a primary has sent no heartbeat for
// failover.ProbeAfter. Polling for that would wake the leader several times a second.
type Peers interface {
	// LastHeartbeat returns the time since the last heartbeat of a primary that this node has
	// received, as a voter or as the leader, and the end of WAL that it contained.
	LastHeartbeat(node string) (age time.Duration, lsn pg.LSN)
	// ProbePrimary asks a node whether it gets an answer from a PostgreSQL server.
	ProbePrimary(ctx context.Context, node string, server state.Upstream) (bool, error)
	// RevokeLeases makes a voter refuse all leases of terms before the given one.
	RevokeLeases(ctx context.Context, voter string, term uint64) error
}

// primaryMonitor is what a leader knows about the primary besides its reports. All times are
// of this process's monotonic clock (rule S5).
type primaryMonitor struct {
	peers Peers
	wake  func() // starts a round of the leader's loop
	calls sync.WaitGroup

	mu        sync.Mutex // guards what follows
	probing   bool
	lastProbe time.Time // when the other nodes were last asked
	// probedNode is the node whose server was probed last. probesFailedAt is when the last of
	// the others had failed to reach it, or zero if one has reached it.
	probedNode     string
	probesFailedAt time.Time

	// What follows is about the failover of failoverTerm, which is zero while there is none.
	failoverTerm       uint64
	failoverSince      time.Time // when this leader first saw it
	promisesAskedSince time.Time // when this leader first saw that the standbys are asked for promises; zero before
	revoking           bool
	lastRevocation     time.Time
	revokedVoters      map[string]bool
	leasesRevokedAt    time.Time // when a majority of the voters had answered; zero before
}

// health returns what failover.Decide has to know about the primary, or about the old primary
// during a failover.
func (m *primaryMonitor) health(rec *state.Record, now time.Time) state.PrimaryHealth {
	name := watchedPrimary(rec)
	var h state.PrimaryHealth
	if m.peers == nil || name == "" {
		return h
	}
	h.SinceContact, h.LSN = m.peers.LastHeartbeat(name)
	m.mu.Lock()
	defer m.mu.Unlock()
	if rec.Spec != nil {
		h.ProbesFailed = m.probedNode == name && !m.probesFailedAt.IsZero() && now.Sub(m.probesFailedAt) < rec.Spec.Failover.Detect.Std()
	}
	if rec.Failover == nil {
		m.failoverTerm = 0
		return h
	}
	if m.failoverTerm != rec.Term {
		m.failoverTerm, m.failoverSince, m.promisesAskedSince = rec.Term, now, time.Time{}
		m.leasesRevokedAt, m.revokedVoters = time.Time{}, map[string]bool{}
	}
	h.FailoverFor = now.Sub(m.failoverSince)
	if m.promisesAskedSince.IsZero() && !rec.Failover.StoppingOldPrimary {
		m.promisesAskedSince = now
	}
	if !m.promisesAskedSince.IsZero() {
		h.PromisesRequestedFor = now.Sub(m.promisesAskedSince)
	}
	if !m.leasesRevokedAt.IsZero() {
		h.LeasesRevokedFor = now.Sub(m.leasesRevokedAt)
	}
	return h
}

// watchedPrimary returns the primary, or during a failover the old primary.
func watchedPrimary(rec *state.Record) string {
	if rec.Failover != nil {
		return rec.Failover.OldPrimary
	}
	return rec.Primary
}

// probePrimary asks all other nodes whether PostgreSQL on the primary answers them. It returns at
// once, and wakes the leader when the answers are there.
func (m *primaryMonitor) probePrimary(ctx context.Context, rec *state.Record) {
	primary := watchedPrimary(rec)
	server := rec.Assignments[primary].Server
	timeout := failover.ProbeTimeout(rec.Spec.Failover.Detect.Std())
	now := time.Now()
	m.mu.Lock()
	busy := m.probing || m.peers == nil || now.Sub(m.lastProbe) < timeout/probesPerTimeout
	if !busy {
		m.probing, m.lastProbe = true, now
	}
	m.mu.Unlock()
	if busy {
		return
	}
	m.calls.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		var probes sync.WaitGroup
		var reached atomic.Bool
		for node := range rec.Members {
			if node == primary {
				continue
			}
			probes.Go(func() {
				answers, err := m.peers.ProbePrimary(ctx, node, state.Upstream{Node: primary, Host: server.Host, Port: server.Port})
				if err == nil && answers {
					reached.Store(true)
					cancel() // one answer is enough
				}
			})
		}
		probes.Wait()
		m.mu.Lock()
		m.probing, m.probedNode, m.probesFailedAt = false, primary, time.Time{}
		if !reached.Load() {
			m.probesFailedAt = time.Now()
		}
		m.mu.Unlock()
		m.wake()
	})
}

const (
	// probesPerTimeout limits how often the other nodes are asked, to so many times in
	// failover.ProbeTimeout.
	probesPerTimeout = 4
	// revocationRetryDelay is the time between two attempts to reach the voters.
	revocationRetryDelay = 100 * time.Millisecond
)

// revokeLeases makes the voters refuse the leases of earlier terms, until a majority does. It
// returns at once, and wakes the leader when the voters have answered.
func (m *primaryMonitor) revokeLeases(ctx context.Context, rec *state.Record, voters []string) {
	now := time.Now()
	m.mu.Lock()
	busy := m.peers == nil || m.revoking || !m.leasesRevokedAt.IsZero() || m.failoverTerm != rec.Term || now.Sub(m.lastRevocation) < revocationRetryDelay
	if !busy {
		m.revoking, m.lastRevocation = true, now
	}
	m.mu.Unlock()
	if busy {
		return
	}
	term := rec.Term
	m.calls.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		var requests sync.WaitGroup
		for _, voter := range voters {
			requests.Go(func() {
				if m.peers.RevokeLeases(ctx, voter, term) == nil {
					m.countRevocation(term, voter, len(voters))
				}
			})
		}
		requests.Wait()
		m.mu.Lock()
		m.revoking = false
		m.mu.Unlock()
		m.wake()
	})
}

// countRevocation counts a voter that refuses the leases of earlier terms. The time in which the
// last lease runs out begins when a majority does.
func (m *primaryMonitor) countRevocation(term uint64, voter string, voters int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.failoverTerm != term {
		return
	}
	m.revokedVoters[voter] = true
	if m.leasesRevokedAt.IsZero() && 2*len(m.revokedVoters) > voters {
		m.leasesRevokedAt = time.Now()
	}
}
