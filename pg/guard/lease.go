package guard

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Policy relaxes a lease, which is safe only while every commit waits for standbys. With the zero Policy, only ramd
// renews the lease, and the server is killed at its expiry.
type Policy struct {
	// Delegable permits a Delegation.
	Delegable bool
	// Grace is how long the server may run after the expiry of the lease. It is ignored unless Delegable is set.
	Grace time.Duration
}

// lease is the permission for the server to run until a certain time. The time is measured on CLOCK_BOOTTIME, which,
// unlike Go's CLOCK_MONOTONIC, advances while the machine is suspended.
//
// Invariant: the until field is changed only by renew. After the lease has expired, renew is called only before
// shutdownAt. Only the guard's loop uses the fields, except that watchTimer reads from alarm and sends on expired.
type lease struct {
	term  uint64
	until time.Duration // on CLOCK_BOOTTIME; zero if there is no lease
	alarm *os.File      // a timerfd
	// policy is from ramd's latest renewal.
	policy Policy
	// expired receives a value from watchTimer when the deadline may have passed.
	expired chan struct{}
}

func newLease() (*lease, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("create a timer for the lease: %w", err)
	}
	l := &lease{alarm: os.NewFile(uintptr(fd), "lease timer"), expired: make(chan struct{}, 1)}
	go l.watchTimer()
	return l, nil
}

// watchTimer forwards timer events until close is called.
func (l *lease) watchTimer() {
	count := make([]byte, 8)
	for {
		if _, err := l.alarm.Read(count); err != nil {
			return
		}
		select {
		case l.expired <- struct{}{}:
		default:
		}
	}
}

func (l *lease) close() { l.alarm.Close() }

// deadline returns the time at which the server is killed, or zero if there is no lease.
func (l *lease) deadline() time.Duration { return l.until + l.policy.Grace }

// shutdownAt returns the time at which a fast shutdown begins. The shutdown gets the last fifth of the grace period.
func (l *lease) shutdownAt() time.Duration { return l.deadline() - l.policy.Grace/5 }

// expiredAt reports whether there was a lease and it has expired.
func (l *lease) expiredAt(now time.Duration) bool { return l.until != 0 && l.until <= now }

// left returns the remaining lease, or nil if there is none.
func (l *lease) left(now time.Duration) *Lease {
	if l.until == 0 {
		return nil
	}
	return &Lease{Term: l.term, Left: max(0, l.until-now)}
}

// renew sets the expiry to ttl after sentAt, the time at which ramd sent the request (on CLOCK_BOOTTIME). If sentAt is
// zero or in the future, the current time is used. The latest request wins, even if it shortens the lease. term is the
// number of the primary's tenure, which increases with each change of primary.
func (l *lease) renew(now time.Duration, term uint64, ttl, sentAt time.Duration, policy Policy) *Error {
	if term < l.term {
		return &Error{CodeStaleTerm, fmt.Sprintf("the lease belongs to term %d and cannot be renewed for the earlier "+
			"term %d", l.term, term)}
	}
	// The lease counts from sentAt, because a request can wait in the socket. Counting from its receipt would exceed
	// the time that the cluster has granted.
	if sentAt == 0 || sentAt > now {
		sentAt = now
	}
	until := sentAt + ttl
	if ttl <= 0 || until <= now {
		return &Error{CodeLate, fmt.Sprintf("a renewal for %s arrived %s after it was sent", ttl, now-sentAt)}
	}
	if err := l.setAlarm(until + policy.Grace); err != nil { // the current lease is unchanged
		return &Error{CodeTimer, "set the lease's timer: " + err.Error()}
	}
	l.term, l.until = term, until
	l.policy = policy
	return nil
}

// setAlarm makes the timer fire at the given time, on CLOCK_BOOTTIME.
func (l *lease) setAlarm(at time.Duration) error {
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	raw, err := l.alarm.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &setting, nil)
	})
	return errors.Join(err, failed)
}
