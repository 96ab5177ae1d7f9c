package agent

import (
	"sync"
	"time"
)

// activeClock measures how long this process has been running. It does not advance while the process is stopped or its
// host is frozen, because a missing response during that time is no evidence that the peer has failed. The zero value
// is a clock that has not started.
type activeClock struct {
	mu     sync.Mutex // guards the fields below
	last   time.Time
	active time.Duration
}

// elapsed returns the running time up to now. It has to be called more often than every maxGap:
// a longer gap between two calls counts as time in which the process was stopped.
func (c *activeClock) elapsed(now time.Time, maxGap time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if gap := now.Sub(c.last); !c.last.IsZero() && gap > 0 && gap <= maxGap {
		c.active += gap
	}
	if now.After(c.last) {
		c.last = now
	}
	return c.active
}
