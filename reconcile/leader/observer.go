package leader

import (
	"context"
	"slices"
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
	// ProbePrimary requests that node probe a PostgreSQL server for liveness.ProbeTimeout, and reports whether the
	// server responded. It returns an error if the node did not.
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
	// slow receives a value for a report whose server is slow to respond, and disks has the resulting tests; see watchDisks.
	slow  chan struct{}
	disks liveness.DiskWatch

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
	if isSlow(r) {
		select {
		case o.slow <- struct{}{}:
		default:
		}
	}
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
	obs.Primary.StandbysStalled = o.disks.Stalled(now, rec.Timeouts().Lease)
	return obs
}

// probePrimary requests a probe of the primary's PostgreSQL from the other nodes of its site. It returns immediately,
// and wakes the leader when the results have arrived.
func (o *observer) probePrimary(ctx context.Context, rec *state.Record, voters []string) {
	primary := liveness.MonitoredNode(rec)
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
		failed := o.probesFail(ctx, rec, voters, timeout)
		o.mu.Lock()
		o.probing = false
		o.monitor.RecordProbes(primary, !failed, time.Now())
		o.mu.Unlock()
		o.wake()
	})
}

// probesFail runs one round of probes, and reports whether it shows that the primary has failed.
func (o *observer) probesFail(ctx context.Context, rec *state.Record, voters []string, timeout time.Duration) bool {
	primary := liveness.MonitoredNode(rec)
	server := rec.Assignments[primary].Server
	upstream := state.Upstream{Node: primary, Host: server.Host, Port: server.Port}
	voters = slices.DeleteFunc(slices.Clone(voters), func(name string) bool { return name == primary })

	// A probe takes up to twice its timeout if the server accepts the connection late.
	ctx, cancel := context.WithTimeout(ctx, 2*timeout+timeout/4)
	defer cancel()
	var probes sync.WaitGroup
	var reached atomic.Bool
	var failed atomic.Int32
	for node := range rec.Members {
		if node == primary || rec.Passive(node) {
			continue
		}
		probes.Go(func() {
			responded, err := o.peers.ProbePrimary(ctx, node, upstream)
			switch {
			case err != nil:
			case responded:
				reached.Store(true)
				cancel() // one response is enough
			case slices.Contains(voters, node) && 2*int(failed.Add(1)) > len(voters):
				// The remaining nodes may be lost too. One that reaches the primary responds at once.
				time.AfterFunc(timeout/16, cancel)
			}
		})
	}
	probes.Wait()
	silence, _ := o.peers.LastHeartbeat(primary)
	return !reached.Load() && liveness.ProbesConclusive(int(failed.Load()), len(voters), silence, rec.Timeouts().Lease)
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
