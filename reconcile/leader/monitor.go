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

// Peers queries the voters and the other nodes about the primary. The methods are safe for concurrent use and return
// when their context is done.
//
// The implementation also calls Leader.Wake when a primary has sent no heartbeat for failover.ProbeAfter. Polling for
// that would wake the leader several times a second.
type Peers interface {
	// LastHeartbeat returns the time since this node, as a voter or as the leader, last received a heartbeat from a
	// primary. It also returns the end of WAL that the heartbeat contained.
	LastHeartbeat(node string) (age time.Duration, lsn pg.LSN)
	// ProbePrimary requests that node probe a PostgreSQL server, and reports whether the server responded.
	ProbePrimary(ctx context.Context, node string, server state.Upstream) (bool, error)
	// RevokeLeases makes a voter reject all lease requests for terms before the given one.
	RevokeLeases(ctx context.Context, voter string, term uint64) error
}

// primaryMonitor holds the leader's observations of the primary other than its reports. All times are on this process's
// monotonic clock (rule S5).
type primaryMonitor struct {
	peers Peers
	wake  func() // starts a round of the leader's loop
	calls sync.WaitGroup

	mu        sync.Mutex // guards the fields below
	probing   bool
	lastProbe time.Time // when the last probe began
	// probedNode is the node whose server was probed last. probesFailedAt is the time by which the probes of all other
	// nodes had failed, or zero if one of them succeeded.
	probedNode     string
	probesFailedAt time.Time

	// The following fields describe the failover of failoverTerm, which is zero while there is none.
	failoverTerm           uint64
	failoverSince          time.Time // when this leader first saw it
	promisesRequestedSince time.Time // when this leader first saw promises being requested; zero before
	revoking               bool
	lastRevocation         time.Time
	revokedVoters          map[string]bool
	leasesRevokedAt        time.Time // when a majority of the voters had confirmed; zero before
}

// health returns the health of the primary, or of the old primary during a failover, for failover.Decide.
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
		m.failoverTerm, m.failoverSince, m.promisesRequestedSince = rec.Term, now, time.Time{}
		m.leasesRevokedAt, m.revokedVoters = time.Time{}, map[string]bool{}
	}
	h.FailoverFor = now.Sub(m.failoverSince)
	if m.promisesRequestedSince.IsZero() && !rec.Failover.StoppingOldPrimary {
		m.promisesRequestedSince = now
	}
	if !m.promisesRequestedSince.IsZero() {
		h.PromisesRequestedFor = now.Sub(m.promisesRequestedSince)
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

// probePrimary requests a probe of the primary's PostgreSQL from all other nodes. It returns immediately, and wakes the
// leader when the results have arrived.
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
				responded, err := m.peers.ProbePrimary(ctx, node, state.Upstream{Node: primary, Host: server.Host, Port: server.Port})
				if err == nil && responded {
					reached.Store(true)
					cancel() // one response is enough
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
	// probesPerTimeout is the maximum number of probes per failover.ProbeTimeout.
	probesPerTimeout = 4
	// revocationRetryDelay is the time between two attempts to reach the voters.
	revocationRetryDelay = 100 * time.Millisecond
)

// revokeLeases requests that the voters reject leases of earlier terms, unless a majority already rejects them. It
// returns immediately, and wakes the leader when the voters have responded.
func (m *primaryMonitor) revokeLeases(ctx context.Context, rec *state.Record, voters []string) {
	now := time.Now()
	m.mu.Lock()
	busy := m.peers == nil || m.revoking || !m.leasesRevokedAt.IsZero() || m.failoverTerm != rec.Term ||
		now.Sub(m.lastRevocation) < revocationRetryDelay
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

// countRevocation counts a voter that rejects leases of earlier terms. The wait for the last lease to expire begins
// when a majority of the voters has been counted.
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
