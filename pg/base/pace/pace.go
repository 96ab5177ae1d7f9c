// Package pace slows down the bulk work of this process, such as a backup, so that the database keeps the processors and
// disks that it needs.
//
// The kernel's scheduling priorities cannot do that for processor time. A thread with a low priority can delay the
// garbage collector, and with it all goroutines of ramd, including those that send heartbeats. The work therefore
// pauses voluntarily.
package pace

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// hostInterval is the interval between measurements of other processes. The kernel counts their time in steps of
	// 10 ms.
	hostInterval = 250 * time.Millisecond
	// credit is the time for which unused allowance is kept. The kernel counts the time of running threads in steps, which
	// would otherwise cause pauses on an idle host.
	credit = 20 * time.Millisecond
	// Each call of Wait pays for 1/installments of the processor time that is owed. The goroutines of the work thus
	// resume one after another, instead of taking all processors together.
	installments = 32
	// headroom multiplies the use of other processes. Without it, a database that waits for the processors of the work
	// would never get them.
	headroom = 1.25
	// The work may always use minShare of the processors, and at least minProcessors, so that it ends on a busy host.
	minShare, minProcessors = 0.25, 0.5
)

// Options configures New.
type Options struct {
	// MaxRate limits the bytes per second that are passed to Wait. Zero means no limit.
	MaxRate int64
}

// Pacer paces one job. It is safe for concurrent use.
type Pacer struct {
	limiter *rate.Limiter // nil without a limit
	meter   meter

	mu sync.Mutex
	// allowance is the number of processors that this process may use. Zero means no limit, because the host has not
	// been measured.
	allowance float64
	interval  sample        // the start of the current hostInterval
	charged   time.Duration // the processor time that paidUntil accounts for
	// paidUntil is the time at which the process will have used no more than its allowance.
	paidUntil time.Time
}

// meter measures processor time.
type meter interface {
	// own returns the total time of this process.
	own() time.Duration
	// host returns the total time of all processes with a normal priority, and the number of processors. That number
	// is zero if the time is unknown.
	host() (busy time.Duration, processors int)
}

// sample holds the results of a meter.
type sample struct {
	at        time.Time
	own, busy time.Duration
}

// New returns a Pacer.
func New(o Options) *Pacer { return newPacer(o, systemMeter{}) }

func newPacer(o Options, m meter) *Pacer {
	busy, _ := m.host()
	start := sample{at: time.Now(), own: m.own(), busy: busy}
	p := &Pacer{meter: m, interval: start, charged: start.own}
	if o.MaxRate > 0 {
		// PostgreSQL also enforces the rate of a base backup eight times per second.
		p.limiter = rate.NewLimiter(rate.Limit(o.MaxRate), int(max(o.MaxRate/8, 1)))
	}
	return p
}

// Wait is called after some bytes, at most a few megabytes, have been processed. It sleeps until the rate is within its
// limit, and until this process has used no more than the processor time that other processes leave. It returns an
// error only if ctx is done.
func (p *Pacer) Wait(ctx context.Context, bytes int) error {
	for p.limiter != nil && bytes > 0 {
		n := min(bytes, p.limiter.Burst())
		if err := sleep(ctx, p.limiter.ReserveN(time.Now(), n).Delay()); err != nil {
			return err
		}
		bytes -= n
	}
	return sleep(ctx, p.pause())
}

// pause returns the time for which the caller must pause.
func (p *Pacer) pause() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	current := sample{at: time.Now(), own: p.meter.own()}
	if current.at.Sub(p.interval.at) >= hostInterval {
		p.measureHost(current)
	}
	used := (current.own - p.charged) / installments
	p.charged += used
	if p.allowance == 0 {
		return 0
	}
	p.paidUntil = p.paidUntil.Add(time.Duration(float64(used) / p.allowance))
	if earliest := current.at.Add(-credit); p.paidUntil.Before(earliest) {
		p.paidUntil = earliest
	}
	return p.paidUntil.Sub(current.at)
}

// measureHost ends a hostInterval, and sets the allowance for the next one. The caller holds p.mu.
func (p *Pacer) measureHost(current sample) {
	var processors int
	current.busy, processors = p.meter.host()
	previous := p.interval
	p.interval = current
	if processors == 0 {
		p.allowance = 0
		return
	}
	ofOthers := (current.busy - previous.busy) - (current.own - previous.own)
	others := max(0, float64(ofOthers)/float64(current.at.Sub(previous.at)))
	p.allowance = max(float64(processors)-headroom*others, minShare*float64(processors), minProcessors)
}

func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return context.Cause(ctx)
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
