package prewarm

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/memory"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/hotset"
)

const (
	// These rates are a third of those of a basic cloud disk. The standby's commits and replay need the rest.
	readsPerSecond = 1000
	bytesPerSecond = 40 << 20
	// minSleep combines the pauses of several reads, because timers are imprecise.
	minSleep = 10 * time.Millisecond
	// refillTime is the time in which a budget recovers completely.
	refillTime = 30 * time.Minute
)

// pacer limits the rate of reads.
type pacer struct {
	urgent bool // doubles the rates while a switchover waits
	owed   time.Duration
}

// wait pauses after a read. It returns an error if ctx is done.
func (p *pacer) wait(ctx context.Context, read hotset.Read) error {
	// The last term leaves half of the time to others on a disk that is slow or busy.
	period := max(time.Second/readsPerSecond, time.Duration(read.Size)*time.Second/bytesPerSecond, 2*read.Took)
	if p.urgent {
		period /= 2
	}
	p.owed += period - read.Took
	if p.owed >= minSleep {
		clock.Sleep(ctx, p.owed)
		p.owed = 0
	}
	return ctx.Err()
}

// budget limits the amount that is loaded over time to the memory that nothing else uses. If the standby's own queries
// keep evicting the hot blocks, loading therefore slows to a trickle. The zero value is full after the first refill.
type budget struct {
	limit, spent pg.Bytes
	refilledAt   time.Time
}

func (b *budget) refill(m memory.Available, now time.Time) {
	b.limit = m.Spare * 3 / 4
	share := min(now.Sub(b.refilledAt).Seconds()/refillTime.Seconds(), 1)
	b.spent = max(b.spent-pg.Bytes(share*float64(b.limit)), 0)
	b.refilledAt = now
}

// spend records a read, and reports whether another may follow.
func (b *budget) spend(size pg.Bytes) bool {
	b.spent += size
	return b.spent < b.limit
}
