package agent

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// rateSpan is the minimum interval over which the rate of a long action is measured. The maximum is about twice that.
const rateSpan = 10 * time.Second

// progress is the number of bytes that an action has processed. The zero value means that it has reported none.
type progress struct {
	done, total pg.Bytes
	recordedAt  time.Time
	// The rate is measured since the sample older. When the sample newer is rateSpan old, it replaces older.
	older, newer sample
}

type sample struct {
	at   time.Time
	done pg.Bytes
}

func (p *progress) record(now time.Time, done, total pg.Bytes) {
	switch s := (sample{now, done}); {
	case p.done == 0 || done < p.done: // the time before the first byte, such as that of a checkpoint, does not count
		p.older, p.newer = s, s
	case now.Sub(p.newer.at) >= rateSpan:
		p.older, p.newer = p.newer, s
	}
	p.done, p.total = done, total
	p.recordedAt = now
}

// age returns the time since progress was last recorded, or zero if none was.
func (p progress) age(now time.Time) time.Duration {
	if p.recordedAt.IsZero() {
		return 0
	}
	return max(now.Sub(p.recordedAt), 1)
}

// rate returns the recent rate in bytes per second, or zero if it is unknown. The rate decreases while no progress is
// recorded.
func (p progress) rate(now time.Time) pg.Bytes {
	span := now.Sub(p.older.at)
	if span < time.Second/2 {
		return 0
	}
	return pg.Bytes(float64(p.done-p.older.done) / span.Seconds())
}
