package local

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/state"
)

// CheckConfig describes how to measure a fact of type T about a subject of type S. Name, Measure and one of the two
// intervals are required.
type CheckConfig[S comparable, T any] struct {
	// Name completes the phrase "the check of", in the log and in errors.
	Name string
	Log  zerolog.Logger
	// Subject identifies what is measured, such as the PID of a postmaster. It is called every second, so it must be
	// cheap. A new subject discards the result, and is measured at once. While ok is false, nothing is measured, and
	// the result remains. A nil function means that the subject is always the zero value.
	Subject func() (subject S, ok bool)
	// Measure returns the fact, which nothing may modify afterwards. previous is the subject's last fact, or the zero
	// value. Calls never overlap. A call that ignores ctx, as a read from a stalled disk does, is abandoned.
	Measure func(ctx context.Context, subject S, previous T) (T, error)
	// Interval is the pause after a measurement. IntervalAfter replaces it, if the pause depends on the result. A pause
	// of a second or more is rounded to whole seconds, so that all checks share their wakeups.
	Interval      time.Duration
	IntervalAfter func(latest Result[S, T]) time.Duration
	// Timeout limits one measurement. Zero means no limit.
	Timeout time.Duration
	// Grace is how long measurements must fail in a row before Result.Err is set.
	Grace time.Duration
	// Report adds the latest result to a report. It must not do I/O. It is also called before the first measurement,
	// and may be nil.
	Report func(r *state.Report, latest Result[S, T])
}

// Result is what a Check has found about one subject. The zero value precedes the first measurement.
type Result[S comparable, T any] struct {
	Subject S
	// Value is from the last measurement that succeeded, which began at MeasuredAt. Both are zero if there was none.
	Value      T
	MeasuredAt time.Time
	// Took is the duration of the latest measurement, whether or not it succeeded.
	Took time.Duration
	// Failures is the number of measurements that have failed since the last success. Err is the latest of those
	// errors, but nil until they have lasted for CheckConfig.Grace.
	Failures int
	Err      error
}

// Measured reports whether a measurement of the subject has succeeded.
func (r Result[S, T]) Measured() bool { return !r.MeasuredAt.IsZero() }

// Age returns the time since MeasuredAt. It is practically infinite if no measurement has succeeded.
func (r Result[S, T]) Age() time.Duration { return time.Since(r.MeasuredAt) }

// ErrHang matches the error of a measurement that has not returned within CheckConfig.Timeout.
var ErrHang = errors.New("hangs")

// Check measures one fact periodically, and publishes the latest result. Readers never wait for a measurement, so a
// disk or a server that hangs cannot delay a report or a heartbeat.
//
// A Check is a Worker. One goroutine calls either Run or Update; the other methods are safe for concurrent use.
type Check[S comparable, T any] struct {
	cfg     CheckConfig[S, T]
	latest  atomic.Pointer[Result[S, T]]
	expired chan struct{} // capacity 1; never closed

	// Only the goroutine that calls Run or Update uses the fields below.

	// due is the time of the next measurement, and failingSince the start of the first of the current failures.
	due, failingSince time.Time
	// abandoned receives a value when a call of Measure that was abandoned has returned. It is nil without such a call.
	abandoned <-chan outcome[T]
}

// outcome holds the results of one call of CheckConfig.Measure.
type outcome[T any] struct {
	value T
	err   error
}

// NewCheck returns a Check whose first measurement is due.
func NewCheck[S comparable, T any](cfg CheckConfig[S, T]) *Check[S, T] {
	c := &Check[S, T]{cfg: cfg, expired: make(chan struct{}, 1)}
	c.latest.Store(&Result[S, T]{})
	return c
}

// Latest returns the latest result.
func (c *Check[S, T]) Latest() Result[S, T] { return *c.latest.Load() }

// AddToReport implements Worker.
func (c *Check[S, T]) AddToReport(r *state.Report) {
	if c.cfg.Report != nil {
		c.cfg.Report(r, c.Latest())
	}
}

// Expire makes the next measurement due at once, even if another one is in progress. It never blocks.
func (c *Check[S, T]) Expire() {
	select {
	case c.expired <- struct{}{}:
	default:
	}
}

// checkTick is how often a Check looks for a new subject.
const checkTick = time.Second

// Run implements Worker. It measures the fact whenever that is due.
func (c *Check[S, T]) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.expired:
			c.due = time.Time{}
		case <-timer.C:
		}
		c.Update(ctx)
		timer.Reset(c.untilNextUpdate())
	}
}

// untilNextUpdate returns the time until the next tick, unless a short interval ends before that.
func (c *Check[S, T]) untilNextUpdate() time.Duration {
	wait := untilTick(checkTick)
	untilDue := time.Until(c.due)
	if untilDue <= 0 {
		return wait // there is no subject to measure
	}
	if c.interval(c.Latest()) < checkTick {
		return min(wait, untilDue)
	}
	return wait
}

// Update measures the fact if that is due, and returns the latest result. It returns after CheckConfig.Timeout at the
// latest, or when ctx is done. Only a caller that acts on the result immediately needs Update instead of Run.
func (c *Check[S, T]) Update(ctx context.Context) Result[S, T] {
	result := c.Latest()
	subject, ok := c.subject()
	if !ok {
		return result
	}
	if subject != result.Subject {
		result = Result[S, T]{Subject: subject}
		c.latest.Store(new(result))
		c.due = time.Time{}
	}
	select {
	case <-c.expired:
		c.due = time.Time{}
	default:
	}
	began := time.Now()
	if began.Before(c.due) {
		return result
	}

	measured := c.measure(ctx, result)
	if ctx.Err() != nil {
		return result // an interrupted measurement has neither succeeded nor failed
	}
	result = c.resultAfter(result, measured, began)
	c.latest.Store(new(result))

	interval := c.interval(result)
	if interval >= checkTick {
		interval -= checkTick / 2 // selects the nearest tick
	}
	c.due = time.Now().Add(interval)
	return result
}

func (c *Check[S, T]) subject() (subject S, ok bool) {
	if c.cfg.Subject == nil {
		return subject, true
	}
	return c.cfg.Subject()
}

func (c *Check[S, T]) interval(latest Result[S, T]) time.Duration {
	if c.cfg.IntervalAfter != nil {
		return c.cfg.IntervalAfter(latest)
	}
	return c.cfg.Interval
}

// resultAfter returns the result that follows from the previous one and a measurement that has just ended.
func (c *Check[S, T]) resultAfter(previous Result[S, T], measured outcome[T], began time.Time) Result[S, T] {
	if measured.err == nil {
		return Result[S, T]{Subject: previous.Subject, Value: measured.value, MeasuredAt: began, Took: time.Since(began)}
	}
	c.cfg.Log.Debug().Err(measured.err).Str("check", c.cfg.Name).Msg("a periodic check failed; retrying")
	if previous.Failures == 0 {
		// The grace period does not count from the last success, because a whole interval has followed that.
		c.failingSince = began
	}
	next := previous
	next.Took = time.Since(began)
	next.Failures++
	if time.Since(c.failingSince) >= c.cfg.Grace {
		next.Err = measured.err
	}
	return next
}

// cancelWait is how long a canceled measurement may take to return. Its own error is more specific than ErrHang.
const cancelWait = 100 * time.Millisecond

// measure calls CheckConfig.Measure in another goroutine, because no context can interrupt a system call.
func (c *Check[S, T]) measure(ctx context.Context, previous Result[S, T]) outcome[T] {
	if c.abandoned != nil {
		select {
		case <-c.abandoned:
			c.abandoned = nil
		default:
			return c.hang() // each further call would block another thread
		}
	}
	if c.cfg.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.cfg.Timeout)
		defer cancel()
	}
	returned := make(chan outcome[T], 1)
	go func() {
		value, err := c.cfg.Measure(ctx, previous.Subject, previous.Value)
		returned <- outcome[T]{value, err}
	}()
	select {
	case measured := <-returned:
		return measured
	case <-ctx.Done():
	}
	select {
	case measured := <-returned:
		return measured
	case <-time.After(cancelWait):
		c.abandoned = returned
		return c.hang()
	}
}

func (c *Check[S, T]) hang() outcome[T] {
	return outcome[T]{err: fmt.Errorf("the check of %s %w", c.cfg.Name, ErrHang)}
}
