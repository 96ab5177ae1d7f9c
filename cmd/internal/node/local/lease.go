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
)

// The guard is the postmaster's parent process. It outlives ramd, and kills a primary whose lease has expired.

// lease permits a server to accept writes as the primary of a term. It expires on the monotonic
// clock.
type lease struct {
	term    uint64
	expires time.Time
}

// worthReplacingBy reports whether a newer lease must be sent to the guard: if it is for another term, expires earlier,
// or adds at least a tenth to the remaining time.
func (l lease) worthReplacingBy(newer lease) bool {
	gain := newer.expires.Sub(l.expires)
	return newer.term != l.term || gain < 0 || gain >= time.Until(l.expires)/10
}

// Lease holds the primary's lease and passes it to the guard. It is safe for concurrent use.
type Lease struct {
	log           zerolog.Logger
	leaseDuration time.Duration // from the spec that ramd was started with

	mu sync.Mutex // guards the fields below
	// confirmedLease is the newest lease that the voters granted. A server that starts as the primary begins with this
	// lease.
	confirmedLease lease
	// guardLease is the lease held by the guard of the running server.
	guardLease lease
}

// NewLease returns a Lease that has not been granted yet. leaseDuration is from the spec that ramd was started with.
func NewLease(log zerolog.Logger, leaseDuration time.Duration) *Lease {
	return &Lease{log: log, leaseDuration: leaseDuration}
}

// Renew stores a granted lease, and reports whether it was sent to the guard. inst may be nil.
func (l *Lease) Renew(
	ctx context.Context, inst *instance.Instance, term uint64, until time.Time,
) (sent bool, err error) {
	renewed := lease{term, until}
	l.mu.Lock()
	l.confirmedLease = renewed
	guardLease := l.guardLease
	l.mu.Unlock()
	if inst == nil || !guardLease.worthReplacingBy(renewed) {
		return false, nil
	}
	err = inst.Process.Renew(ctx, renewed.term, time.Until(renewed.expires))
	if errors.Is(err, guard.ErrNotRunning) {
		return false, nil // a server that starts later begins with confirmedLease
	}
	if err != nil {
		return false, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.guardLease = renewed
	return true, nil
}

// Holds reports whether the confirmed lease is for term and has not expired.
func (l *Lease) Holds(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.confirmedLease.term == term && time.Now().Before(l.confirmedLease.expires)
}

// Expiry returns when the confirmed lease expires, or the zero time if it is not for term.
func (l *Lease) Expiry(term uint64) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.confirmedLease.term != term {
		return time.Time{}
	}
	return l.confirmedLease.expires
}

// RemainingFor returns the remaining time of the confirmed lease, or an error if it has
// expired or is of another term.
func (l *Lease) RemainingFor(term uint64) (time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	remaining := time.Until(l.confirmedLease.expires)
	if l.confirmedLease.term != term || remaining <= 0 {
		return 0, fmt.Errorf("this node has no lease to run the primary of term %d: a majority of the voters must grant one first", term)
	}
	return remaining, nil
}

// Remaining returns the remaining time of the confirmed lease; zero if there is none.
func (l *Lease) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(time.Until(l.confirmedLease.expires), 0)
}

const (
	// suspendedLease is effectively infinite.
	suspendedLease = 10 * 365 * 24 * time.Hour
	// restartGrace is added to the first lease after a suspension. If all ramds were stopped,
	// they need time to find each other.
	restartGrace = 15 * time.Second
)

// Suspend lets a primary run without renewals, until the next ramd opens the server. inst may be nil. A failure is only
// logged.
func (l *Lease) Suspend(ctx context.Context, inst *instance.Instance) {
	l.mu.Lock()
	term := l.confirmedLease.term
	l.mu.Unlock()
	if inst == nil || term == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err := inst.Process.Renew(ctx, term, suspendedLease)
	if err != nil && !errors.Is(err, guard.ErrNotRunning) {
		l.log.Warn().Err(err).
			Msg("could not suspend the lease of PostgreSQL: it stops when its lease expires; start ramd again before that")
	}
}

// restoreLease undoes a suspension by an earlier ramd. It gives the server an expiring lease without first contacting
// the voters, because this ramd may never reach a majority of them. restoreLease must return before Renew is called for
// inst, or it could replace a granted lease with a longer one.
func (l *Lease) restoreLease(ctx context.Context, inst *instance.Instance) error {
	current, ok := inst.Process.Lease()
	if !ok {
		return nil
	}
	l.mu.Lock()
	l.confirmedLease.term = max(l.confirmedLease.term, current.Term)
	l.mu.Unlock()
	if current.Left < suspendedLease/2 {
		// The lease was not suspended.
		return nil
	}
	return inst.Process.Renew(ctx, current.Term, l.leaseDuration+restartGrace)
}
