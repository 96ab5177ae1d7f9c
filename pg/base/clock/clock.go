// Package clock provides a cancelable sleep, polling, and the time since boot.
package clock

import (
	"context"
	"time"
)

// Sleep returns true after d, or false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// Poll calls done at once, and again after each interval, until it returns true. It returns false if ctx is done first.
// done runs in the caller's goroutine, and is not interrupted.
func Poll(ctx context.Context, interval time.Duration, done func() bool) bool {
	for !done() {
		if !Sleep(ctx, interval) {
			return false
		}
	}
	return true
}

// PollFor is like Poll, but also returns false after timeout. The last call of done begins after the timeout, so a
// process that was suspended meanwhile does not give up on an outdated result.
func PollFor(ctx context.Context, timeout, interval time.Duration, done func() bool) bool {
	deadline := time.Now().Add(timeout)
	succeeded := false
	Poll(ctx, interval, func() bool {
		isLast := !time.Now().Before(deadline)
		succeeded = done()
		return succeeded || isLast
	})
	return succeeded
}
