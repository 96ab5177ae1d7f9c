package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Voters are the voters of the Raft group. A majority of them, or the leader alone, grants the
// primary its lease.
type Voters interface {
	// Names returns the names of all voters, which may include this node.
	Names() []string
	// RequestLease requests a renewal of the lease from one voter.
	RequestLease(ctx context.Context, voter string, request liveness.LeaseRequest) (liveness.LeaseReply, error)
}

// latestTimeouts is a liveness.TimeoutTracker that is safe for concurrent use.
type latestTimeouts struct {
	mu      sync.Mutex
	tracker liveness.TimeoutTracker
}

func (t *latestTimeouts) add(seen state.Timeouts) state.Timeouts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tracker.Add(seen, time.Now())
}

func (t *latestTimeouts) report() state.LeaseReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tracker.Report(time.Now())
}

// timeouts returns the timeouts of this node's cluster state or of the leader's instructions, whichever are later.
func (a *Agent) timeouts() state.Timeouts { return a.latestTimeouts.add(a.cfg.Timeouts()) }

// maxPendingRenewals limits the number of concurrent renewals, which accumulate if voters are slow.
const maxPendingRenewals = 4

// leaseLoop sends the heartbeats of a primary, each of which requests a lease renewal from all voters. On other nodes
// it waits until an assignment makes the node the primary.
func (a *Agent) leaseLoop(ctx context.Context) error {
	var renewals sync.WaitGroup
	defer renewals.Wait()
	slots := make(chan struct{}, maxPendingRenewals)
	for {
		if !a.isPrimary() {
			select {
			case <-ctx.Done():
				return nil
			case <-a.leaseSignal:
				continue
			}
		}
		// activeTime counts a long gap between two calls as a suspension of the process, so it is called regularly.
		a.activeTime()
		select {
		case slots <- struct{}{}:
			renewals.Go(func() {
				defer func() { <-slots }()
				a.renewLease(ctx)
			})
		default: // the voters are slow, and enough requests are pending
		}
		if !clock.Sleep(ctx, a.heartbeatInterval()) {
			return nil
		}
	}
}

func (a *Agent) heartbeatInterval() time.Duration {
	return liveness.HeartbeatInterval(a.timeouts().Detect)
}

// activeTime returns how long this process has been running, excluding the time for which it was stopped. A gap of more
// than three heartbeat intervals between two calls counts as stopped.
func (a *Agent) activeTime() time.Duration {
	return a.clock.elapsed(time.Now(), 3*a.heartbeatInterval())
}

// isPrimary reports whether the node sends heartbeats.
func (a *Agent) isPrimary() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, granted := nodeplan.LeaseTerm(a.assignment, a.rejected); !granted {
		return false
	}
	if a.rejection != nil {
		// An agent that has rejected its assignment cannot start its server. Its heartbeats therefore end when the server
		// stops, so that the leader detects a failure.
		return a.needsLease()
	}
	return true
}

// renewLease sends one heartbeat and passes the new expiry time to the Host. It withholds the renewal from a server that
// hangs, so that its lease expires. A server that waits for stalled disks does not count as hung.
//
// The lease is the time for which the primary may accept writes. The guard, the parent process of PostgreSQL, stops the
// server when the lease and any grace period have expired.
func (a *Agent) renewLease(ctx context.Context) {
	a.mu.Lock()
	term, granted := nodeplan.LeaseTerm(a.assignment, a.rejected)
	needed := a.needsLease()
	unresponsive := a.unresponsiveFor()
	a.mu.Unlock()
	if !granted {
		return // the assignment has just changed
	}
	if unresponsive > 0 {
		// The test distinguishes a server that hangs from one that waits for its disks.
		a.testDisks(ctx)
	}
	lease := a.timeouts().Lease
	hangs := unresponsive > lease && !a.disks.Stalled(time.Now(), lease)
	var guardErr error
	if needed && !hangs {
		// If the voters are late, the synchronous standbys may renew the lease in their place.
		guardErr = a.delegateLease(ctx, term)
	}
	// The request is also the heartbeat, so it is sent even if the lease is not passed on.
	until, err := a.requestLease(ctx, term)
	switch {
	case err != nil:
		// The voters have granted no lease, so the current one runs out.
	case !needed:
		// No server runs as the primary.
	case hangs:
		// The new lease is withheld, and the server may not outlast the current one.
		guardErr = a.withdrawGrace(ctx)
	default:
		guardErr = a.passLease(ctx, term, until)
	}
	if guardErr != nil && ctx.Err() == nil {
		a.cfg.Logger.Debug().Err(guardErr).Uint64("term", term).
			Msg("could not pass the lease to the guard; retrying at the next heartbeat")
	}
}

// testDisks times a write to the server's disks, if one is due. It returns immediately.
func (a *Agent) testDisks(ctx context.Context) {
	if a.cfg.FlushDisks == nil || !a.disks.Begin(time.Now()) {
		return
	}
	a.background.Go(func() {
		_ = a.cfg.FlushDisks(ctx) // a disk that returns an error has not stalled
		a.disks.End(time.Now(), a.timeouts().Lease, ctx.Err() == nil)
	})
}

// passLease passes a lease that the voters have granted to the Host.
func (a *Agent) passLease(ctx context.Context, term uint64, until time.Time) error {
	rec := a.cfg.Record()
	a.leaseMu.Lock()
	defer a.leaseMu.Unlock()
	a.mu.Lock()
	assignment := a.assignment
	a.mu.Unlock()
	a.lease = liveness.NextLease(rec, assignment, a.lease, term, until)
	return a.cfg.Host.RenewLease(ctx, a.lease)
}

// delegateLease lets the standbys renew the lease while the voters do not. The delegation must be repeated, so that a
// primary whose ramd hangs or is killed is still shut down, and then replaced.
func (a *Agent) delegateLease(ctx context.Context, term uint64) error {
	duration := a.timeouts().Lease
	a.leaseMu.Lock()
	lease := a.lease
	a.leaseMu.Unlock()
	if lease.Term != term {
		return nil // the voters have granted no lease for this term
	}
	if !lease.ShouldDelegate(time.Now(), duration) {
		return nil
	}
	return a.cfg.Host.DelegateLease(ctx, term, duration)
}

// withdrawGrace makes the guard kill the server when its current lease expires, without the grace period and the
// renewals by standbys that a delegable lease permits. If no standby replaces a server that hangs, only a restart can
// repair it.
func (a *Agent) withdrawGrace(ctx context.Context) error {
	a.leaseMu.Lock()
	defer a.leaseMu.Unlock()
	if !a.lease.Delegable {
		return nil // there is nothing to withdraw
	}
	if !time.Now().Before(a.lease.Until) {
		return nil // the guard accepts no lease that has expired
	}
	a.lease = liveness.Lease{Term: a.lease.Term, Until: a.lease.Until}
	return a.cfg.Host.RenewLease(ctx, a.lease)
}

// needsLease reports whether the server runs as the primary, or is starting or being promoted. Startup and promotion
// replay WAL first, which may take longer than a lease. The caller holds mu.
func (a *Agent) needsLease() bool {
	if a.action != nil {
		// The host is not observed during an action, and these steps may start or promote the server.
		switch a.action.step {
		case state.StepStart, state.StepAdopt, state.StepRelease, state.StepFailover:
			return true
		}
	}
	server := a.hostState.Server
	if server.State == pg.ServerUnknown {
		// The server may be the only working primary. The leader decides whether to replace it.
		return true
	}
	return server.PID != 0 && !server.Recovery
}

var errNoLease = errors.New("no lease: neither the leader nor a majority of the voters confirms that this node is " +
	"the primary; check that ramd runs on the other nodes and can be reached")

// requestLease requests a lease for a term from all voters and returns its expiry time. The lease counts from before
// the requests were sent (rule S5). requestLease returns as soon as a majority or the leader has granted the lease. The
// error is errNoLease if neither does in time.
func (a *Agent) requestLease(ctx context.Context, term uint64) (time.Time, error) {
	// The time is read before the timeouts. A lease could otherwise begin after its duration has been replaced.
	requested := time.Now()
	timeouts := a.timeouts()
	ctx, cancel := context.WithTimeout(ctx, max(timeouts.Detect, 250*time.Millisecond))
	request := liveness.LeaseRequest{Node: a.cfg.Name, Incarnation: a.cfg.Incarnation, Term: term, LSN: a.primaryLSN()}
	voters := a.cfg.Voters.Names()
	received := make(chan liveness.LeaseReply, len(voters))
	var calls sync.WaitGroup
	for _, voter := range voters {
		calls.Go(func() {
			reply, err := a.cfg.Voters.RequestLease(ctx, voter, request)
			if err != nil {
				reply = liveness.LeaseReply{} // counts as a refusal
			}
			received <- reply
		})
	}
	a.background.Go(func() { // a majority suffices for the lease, but every voter should get the heartbeat
		defer cancel()
		calls.Wait()
	})
	var replies []liveness.LeaseReply
	var granted bool
	var age time.Duration
	for range voters {
		replies = append(replies, <-received)
		granted, age = liveness.LeaseGranted(replies, len(voters))
		if granted {
			break
		}
	}
	if !granted {
		return time.Time{}, errNoLease
	}
	// If the leader alone has granted the lease, age is the time since the leader's last contact with a majority.
	until := requested.Add(timeouts.Lease - age)
	if !time.Now().Before(until) {
		return time.Time{}, errNoLease // the lease has expired before the responses arrived
	}
	return until, nil
}

func (a *Agent) primaryLSN() pg.LSN {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.hostState.Server.LSN
}
