package leader

import (
	"maps"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
)

// limiter limits how often the leader repeats a step that has no lasting effect. The first attempts are not delayed;
// after them, the delay doubles each time, up to maxDelay.
type limiter struct {
	maxDelay time.Duration
	steps    map[string]attempts
}

func newLimiter(maxDelay time.Duration) limiter { return limiter{maxDelay, map[string]attempts{}} }

type attempts struct {
	count int
	last  time.Time
}

const (
	freeAttempts = 3 // without a delay
	firstDelay   = time.Second
	maxStepDelay = time.Minute
	// maxRestartDelay applies to the restart of a stopped primary. It is short because no node accepts writes, and the
	// cause, such as a full disk, may end at any time.
	maxRestartDelay = 5 * time.Second
	// forgetAfter is the time without an attempt after which a step counts as new.
	forgetAfter = 5 * time.Minute
)

// allows reports whether the step may be attempted now.
func (l limiter) allows(step string, now time.Time) bool {
	maps.DeleteFunc(l.steps, func(_ string, a attempts) bool { return now.Sub(a.last) > forgetAfter })
	a := l.steps[step]
	return a.count < freeAttempts || now.Sub(a.last) >= backoff.Delay(firstDelay, l.maxDelay, a.count-freeAttempts)
}

// try reports whether the step may be attempted now, and if so counts the attempt.
func (l limiter) try(step string, now time.Time) bool {
	if !l.allows(step, now) {
		return false
	}
	l.steps[step] = attempts{l.steps[step].count + 1, now}
	return true
}
