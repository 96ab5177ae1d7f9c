package leader

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// Peers queries the voters and the other nodes about the primary. The methods are safe for concurrent use and return
// when their context is done.
//
// The implementation also calls Leader.Wake when a primary has sent no heartbeat for liveness.ProbeAfter. Polling for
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

// observer collects the observations of one leadership: the agents' reports, and the responses of Peers. It is safe for
// concurrent use.
type observer struct {
	peers   Peers
	changed chan struct{}  // wakes the leader's loop; holds at most one value and is never closed
	calls   sync.WaitGroup // of peers
	// id and epoch are the fields of the latest state.Epoch.
	id    string
	epoch atomic.Uint64

	mu      sync.Mutex // guards the fields below
	reports state.Reports
	monitor liveness.Monitor
	// probing and revoking are set while a round of requests is in progress. lastProbe and lastRevocation are when the
	// last round began.
	probing, revoking         bool
	lastProbe, lastRevocation time.Time
}

// wake starts a round of the leader's loop.
func (o *observer) wake() {
	select {
	case o.changed <- struct{}{}:
	default:
	}
}

// add stores a report, and wakes the leader if the report may change a decision.
func (o *observer) add(r state.Report, at time.Time) {
	o.mu.Lock()
	before := o.reports.Latest(r.Node, at)
	o.reports.Add(r, at)
	o.mu.Unlock()
	if !before.Reachable || state.Significant(before.Report, r) {
		o.wake()
	}
}

// observed returns the state of all members and the health of the primary.
func (o *observer) observed(rec *state.Record) (obs state.Observed) {
	now := time.Now()
	o.mu.Lock()
	obs.Nodes = o.reports.Nodes(rec, now)
	o.mu.Unlock()
	if node := liveness.MonitoredNode(rec); node != "" && o.peers != nil {
		sinceContact, lsn := o.peers.LastHeartbeat(node)
		o.mu.Lock()
		obs.Primary = o.monitor.Health(rec, now, sinceContact, lsn)
		o.mu.Unlock()
	}
	return obs
}

// probePrimary requests a probe of the primary's PostgreSQL from the other nodes of its site. It returns immediately,
// and wakes the leader when the results have arrived.
func (o *observer) probePrimary(ctx context.Context, rec *state.Record) {
	primary := liveness.MonitoredNode(rec)
	server := rec.Assignments[primary].Server
	timeout := liveness.ProbeTimeout(rec.Spec.Failover.Detect.Std())
	now := time.Now()
	o.mu.Lock()
	busy := o.probing || o.peers == nil || now.Sub(o.lastProbe) < timeout/probesPerTimeout
	if !busy {
		o.probing = true
		o.lastProbe = now
	}
	o.mu.Unlock()
	if busy {
		return
	}
	o.calls.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		var probes sync.WaitGroup
		var reached atomic.Bool
		for node := range rec.Members {
			if node == primary || rec.Passive(node) {
				continue
			}
			probes.Go(func() {
				responded, err := o.peers.ProbePrimary(ctx, node, state.Upstream{Node: primary, Host: server.Host, Port: server.Port})
				if err == nil && responded {
					reached.Store(true)
					cancel() // one response is enough
				}
			})
		}
		probes.Wait()
		o.mu.Lock()
		o.probing = false
		o.monitor.RecordProbes(primary, reached.Load(), time.Now())
		o.mu.Unlock()
		o.wake()
	})
}

const (
	// probesPerTimeout is the maximum number of probes per liveness.ProbeTimeout.
	probesPerTimeout = 4
	// revocationRetryDelay is the time between two attempts to reach the voters.
	revocationRetryDelay = 100 * time.Millisecond
)

// revokeLeases requests that the voters reject leases of earlier terms, unless a majority already rejects them. It
// returns immediately, and wakes the leader when the voters have responded.
func (o *observer) revokeLeases(ctx context.Context, rec *state.Record, voters []string) {
	now := time.Now()
	o.mu.Lock()
	triedRecently := o.revoking || now.Sub(o.lastRevocation) < revocationRetryDelay
	busy := o.peers == nil || triedRecently || !o.monitor.AwaitsRevocation(rec.Term)
	if !busy {
		o.revoking = true
		o.lastRevocation = now
	}
	o.mu.Unlock()
	if busy {
		return
	}
	term := rec.Term
	o.calls.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		var requests sync.WaitGroup
		for _, voter := range voters {
			requests.Go(func() {
				if o.peers.RevokeLeases(ctx, voter, term) == nil {
					o.mu.Lock()
					defer o.mu.Unlock()
					o.monitor.RecordRevocation(term, voter, len(voters), time.Now())
				}
			})
		}
		requests.Wait()
		o.mu.Lock()
		o.revoking = false
		o.mu.Unlock()
		o.wake()
	})
}
