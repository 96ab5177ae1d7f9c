package leader

import (
	"maps"
	"time"

	"github.com/ramhq/ram/pg/backoff"
)

// limiter limits how often the leader repeats a step that has no lasting effect. The first attempts are not delayed;
// after them, the delay doubles each time.
type limiter struct {
	attempts map[string]attempts
}

type attempts struct {
	count int
	last  time.Time
}

const (
	freeAttempts = 3 // without a delay
	firstDelay   = time.Second
	maxDelay     = time.Minute
	// forgetAfter is the time without an attempt after which a step counts as new.
	forgetAfter = 5 * time.Minute
)

func newLimiter() *limiter { return &limiter{attempts: map[string]attempts{}} }

// allows reports whether the step may be attempted now.
func (b *limiter) allows(step string, now time.Time) bool {
	maps.DeleteFunc(b.attempts, func(_ string, a attempts) bool { return now.Sub(a.last) > forgetAfter })
	a := b.attempts[step]
	return a.count < freeAttempts || now.Sub(a.last) >= backoff.Delay(firstDelay, maxDelay, a.count-freeAttempts)
}

// try reports whether the step may be attempted now, and if so counts the attempt.
func (b *limiter) try(step string, now time.Time) bool {
	if !b.allows(step, now) {
		return false
	}
	b.attempts[step] = attempts{b.attempts[step].count + 1, now}
	return true
}
