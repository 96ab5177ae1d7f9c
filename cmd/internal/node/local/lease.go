package local

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/failover/liveness"
)

// worthReplacing reports whether a newer lease must be sent to a guard that has the known one: if it is of another term
// or kind, expires earlier, or adds at least a tenth to the remaining time.
func worthReplacing(known, newer liveness.Lease) bool {
	gain := newer.Until.Sub(known.Until)
	sameKind := newer.Term == known.Term && policyOf(newer) == policyOf(known)
	return !sameKind || gain < 0 || gain >= time.Until(known.Until)/10
}

func policyOf(l liveness.Lease) guard.Policy {
	return guard.Policy{Delegable: l.Delegable, Grace: l.Grace}
}

// Lease holds the primary's lease and passes it to the guard. It is safe for concurrent use.
type Lease struct {
	log           zerolog.Logger
	leaseDuration time.Duration // from the spec that ramd was started with

	mu sync.Mutex // guards the fields below
	// confirmedLease is the newest lease that the voters granted, or the standbys have renewed. A server that starts as
	// the primary begins with this lease.
	confirmedLease liveness.Lease
	// guardLease is the lease that was last sent to a guard, and guardExit identifies that guard.
	guardLease liveness.Lease
	guardExit  <-chan struct{}
}

// NewLease returns a Lease that has not been granted yet. leaseDuration is from the spec that ramd was started with.
func NewLease(log zerolog.Logger, leaseDuration time.Duration) *Lease {
	return &Lease{log: log, leaseDuration: leaseDuration}
}

// Renew stores a lease that the voters have granted, and reports whether it was sent to the guard. inst may be nil.
func (l *Lease) Renew(ctx context.Context, inst *instance.Instance, renewed liveness.Lease) (sent bool, err error) {
	l.mu.Lock()
	l.confirmedLease = renewed
	guardLease, guardExit := l.guardLease, l.guardExit
	l.mu.Unlock()
	if inst == nil {
		return false, nil
	}
	exit := inst.Process.Exited()
	if exit == guardExit && !worthReplacing(guardLease, renewed) {
		return false, nil
	}
	err = inst.Process.Renew(ctx, renewed.Term, time.Until(renewed.Until), policyOf(renewed))
	if errors.Is(err, guard.ErrNotRunning) {
		return false, nil // a server that starts later begins with confirmedLease
	}
	if err != nil {
		return false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.guardLease, l.guardExit = renewed, exit
	return true, nil
}

// Delegate lets the synchronous standbys renew a delegable lease for the given duration, and stores what they have
// confirmed so far. inst may be nil. It returns the errors of instance.Sessions.DelegateLease.
func (l *Lease) Delegate(ctx context.Context, inst *instance.Instance, term uint64, duration time.Duration) error {
	if inst == nil {
		return nil
	}
	requested := time.Now()
	left, err := inst.Sessions.DelegateLease(ctx, guard.Delegation{Term: term, TTL: duration, For: duration})
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.guardLease = liveness.Lease{} // so that the next renewal is sent, and ends the delegation
	if until := requested.Add(left); l.confirmedLease.Term == term && until.After(l.confirmedLease.Until) {
		l.confirmedLease.Until = until
	}
	return nil
}

// Holds reports whether the confirmed lease is for term and has not expired.
func (l *Lease) Holds(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.confirmedLease.Term == term && time.Now().Before(l.confirmedLease.Until)
}

// InDoubt reports whether the server runs although its lease has expired. inst may be nil.
func (l *Lease) InDoubt(ctx context.Context, inst *instance.Instance) bool {
	if inst == nil || l.Remaining() > 0 {
		return false
	}
	// Only the guard has the lease of an earlier ramd, and the latest renewal by the standbys.
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	return inst.Process.LeaseExpired(ctx)
}

// Expiry returns when the confirmed lease expires, or the zero time if it is not for term.
func (l *Lease) Expiry(term uint64) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.confirmedLease.Term != term {
		return time.Time{}
	}
	return l.confirmedLease.Until
}

// RemainingFor returns the remaining time of the confirmed lease, or an error if it has
// expired or is of another term.
func (l *Lease) RemainingFor(term uint64) (time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	remaining := time.Until(l.confirmedLease.Until)
	if l.confirmedLease.Term != term || remaining <= 0 {
		return 0, fmt.Errorf("this node has no lease to run the primary of term %d: a majority of the voters must grant one first", term)
	}
	return remaining, nil
}

// Remaining returns the remaining time of the confirmed lease; zero if there is none.
func (l *Lease) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(time.Until(l.confirmedLease.Until), 0)
}

const (
	// endlessLease is effectively infinite.
	endlessLease = 10 * 365 * 24 * time.Hour
	// restartGrace is added to the first lease after an endless one. If all ramds were stopped, they need time to find
	// each other.
	restartGrace = 15 * time.Second
	// guardTimeout is how long a health check, or a ramd that exits, waits for the guard.
	guardTimeout = time.Second
)

// LeaveToStandbys lets the synchronous standbys renew the lease of a primary, each time for the given duration, until the
// next ramd does so. Every commit must wait for them. inst may be nil. A failure is only logged.
func (l *Lease) LeaveToStandbys(ctx context.Context, inst *instance.Instance, duration time.Duration) {
	l.mu.Lock()
	current := l.confirmedLease
	l.mu.Unlock()
	if inst == nil || current.Term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	// A server that has just started has no delegable lease yet. The guard rejects an expired one.
	current.Delegable = true
	_ = inst.Process.Renew(ctx, current.Term, time.Until(current.Until), policyOf(current))
	_, err := inst.Sessions.DelegateLease(ctx, guard.Delegation{Term: current.Term, TTL: duration})
	if errors.Is(err, guard.ErrUnknownOp) || errors.Is(err, guard.ErrNotDelegable) {
		// The guard is of an earlier version, or an earlier ramd has given it an endless lease.
		l.Lift(ctx, inst)
		return
	}
	l.logUnattended(err)
}

// Lift lets a primary run without renewals, until the next ramd opens the server. inst may be nil. A failure is only
// logged.
func (l *Lease) Lift(ctx context.Context, inst *instance.Instance) {
	l.mu.Lock()
	term := l.confirmedLease.Term
	l.mu.Unlock()
	if inst == nil || term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, guardTimeout)
	defer cancel()
	l.logUnattended(inst.Process.Renew(ctx, term, endlessLease, guard.Policy{}))
}

func (l *Lease) logUnattended(err error) {
	if err != nil && !errors.Is(err, guard.ErrNotRunning) {
		l.log.Warn().Err(err).
			Msg("could not let PostgreSQL run without ramd: it stops when its lease expires; start ramd again before that")
	}
}

// restoreLease takes over the lease that an earlier ramd has left with the guard, without first contacting the voters,
// because this ramd may never reach a majority of them. The standbys may renew a delegable lease, and an endless one
// is made to expire. restoreLease must return before Renew is called for inst, or it could replace a granted lease.
func (l *Lease) restoreLease(ctx context.Context, inst *instance.Instance) error {
	current, ok := inst.Process.Lease()
	if !ok {
		return nil
	}
	l.mu.Lock()
	l.confirmedLease.Term = max(l.confirmedLease.Term, current.Term)
	l.guardLease = liveness.Lease{}
	l.mu.Unlock()
	if current.Left >= endlessLease/2 {
		return inst.Process.Renew(ctx, current.Term, l.leaseDuration+restartGrace, guard.Policy{})
	}
	delegation := guard.Delegation{Term: current.Term, TTL: l.leaseDuration}
	_, err := inst.Sessions.DelegateLease(ctx, delegation)
	if errors.Is(err, guard.ErrUnknownOp) || errors.Is(err, guard.ErrNotDelegable) {
		return nil // only the voters can renew it
	}
	return err
}
