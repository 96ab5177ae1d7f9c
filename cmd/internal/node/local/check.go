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

// CheckConfig describes how to measure a fact of type T about a subject of type S. Name is required.
// Only Check.Run and Check.Refresh use Subject, Trigger and Measure.
type CheckConfig[S comparable, T any] struct {
	// Name completes the phrase "the check of", in the log and in errors.
	Name string
	Log  zerolog.Logger
	// Subject identifies what is measured, such as the PID of a postmaster. It is called every second, so it must be
	// cheap. A new subject discards the result, and is measured at once. While ok is false, nothing is measured, and
	// the result remains. A nil function means that the subject is always the zero value.
	Subject func() (subject S, ok bool)
	// Trigger returns a comparable value that changes whenever the fact may have changed. The subject is then measured at
	// once, and its result remains until there is a new one. Trigger is called as often as Subject, and may be nil.
	Trigger func() any
	Measure MeasureFunc[S, T]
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

// MeasureFunc returns a fact, which nothing may modify afterwards. previous is the subject's last fact, or the zero value.
// The calls of one Check never overlap. A call that ignores ctx, as a read from a stalled disk does, is abandoned.
type MeasureFunc[S comparable, T any] func(ctx context.Context, subject S, previous T) (T, error)

// Never is the interval of a fact that cannot change while its subject stays the same.
const Never = 100 * 365 * 24 * time.Hour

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
// Most checks run as a Worker. A fact that the agent needs for its next action is part of the agent's observation
// instead, which calls Update. A Check is safe for concurrent use.
type Check[S comparable, T any] struct {
	cfg     CheckConfig[S, T]
	latest  atomic.Pointer[Result[S, T]]
	expired atomic.Bool
	trigger atomic.Value // the latest result of CheckConfig.Trigger
	// interval is the time.Duration from the latest measurement to the next.
	interval atomic.Int64
	wake     chan struct{} // wakes Run; capacity 1

	// updating is a lock that can be acquired with a context. It guards the fields below.
	updating chan struct{}
	// due is the time of the next measurement, and failingSince the start of the first of the current failures.
	due, failingSince time.Time
	// abandoned receives a value when a measurement that was abandoned has returned. It is nil if there is none.
	abandoned <-chan outcome[T]
}

// outcome holds the results of one call of a MeasureFunc.
type outcome[T any] struct {
	value T
	err   error
}

// NewCheck returns a Check whose first measurement is due.
func NewCheck[S comparable, T any](cfg CheckConfig[S, T]) *Check[S, T] {
	c := &Check[S, T]{cfg: cfg, wake: make(chan struct{}, 1), updating: make(chan struct{}, 1)}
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
	c.expired.Store(true)
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// Refresh is like Expire, but also waits for the new result. A caller that has changed the fact uses it, so that the next
// report shows the change.
func (c *Check[S, T]) Refresh(ctx context.Context) {
	c.Expire()
	c.updateSubject(ctx)
}

// checkTick is how often Run looks for a new subject.
const checkTick = time.Second

// Run implements Worker. It measures the fact whenever that is due.
func (c *Check[S, T]) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.wake:
		case <-timer.C:
		}
		if c.updateSubject(ctx) {
			timer.Reset(c.pause())
		} else {
			timer.Reset(untilTick(checkTick))
		}
	}
}

// pause returns the time from one update to the next. Even with a long interval, Run wakes at every tick, to look for a
// new subject or trigger. Update then determines whether a measurement is due.
func (c *Check[S, T]) pause() time.Duration {
	if interval := time.Duration(c.interval.Load()); interval < checkTick {
		return interval
	}
	return untilTick(checkTick)
}

// updateSubject calls Update for the configured subject, and reports whether there is one. A changed result of
// CheckConfig.Trigger makes the measurement due at once.
func (c *Check[S, T]) updateSubject(ctx context.Context) bool {
	subject, ok := c.subject()
	if !ok {
		return false
	}
	if c.cfg.Trigger != nil {
		if trigger := c.cfg.Trigger(); c.trigger.Swap(trigger) != trigger {
			c.expired.Store(true)
		}
	}
	c.Update(ctx, subject, c.cfg.Measure)
	return true
}

// Update measures the fact about a subject if that is due, and returns the latest result. It stops waiting for the
// measurement after CheckConfig.Timeout, or when ctx is done.
func (c *Check[S, T]) Update(ctx context.Context, subject S, measure MeasureFunc[S, T]) Result[S, T] {
	select {
	case c.updating <- struct{}{}:
		defer func() { <-c.updating }()
	case <-ctx.Done():
		return c.Latest()
	}
	result := c.Latest()
	// A result about another subject, such as an earlier postmaster, must not be visible during the measurement.
	if subject != result.Subject {
		result = Result[S, T]{Subject: subject}
		c.latest.Store(new(result))
		c.due = time.Time{}
	}
	if c.expired.Swap(false) {
		c.due = time.Time{}
	}
	began := time.Now()
	if began.Before(c.due) {
		return result
	}

	measured := c.call(ctx, measure, result)
	if ctx.Err() != nil {
		return result // an interrupted measurement has neither succeeded nor failed
	}
	result = c.resultAfter(result, measured, began)
	c.latest.Store(new(result))

	interval := c.intervalAfter(result)
	c.interval.Store(int64(interval))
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

func (c *Check[S, T]) intervalAfter(latest Result[S, T]) time.Duration {
	if c.cfg.IntervalAfter != nil {
		return c.cfg.IntervalAfter(latest)
	}
	return c.cfg.Interval
}

// resultAfter returns the result that follows from the previous one and a measurement that has just ended. A failure
// keeps the previous value, and sets Err only once the failures have lasted for CheckConfig.Grace.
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

// call calls measure in another goroutine, because no context can interrupt a system call. If measure has not returned
// cancelWait after the timeout or the end of ctx, call abandons it and returns ErrHang.
func (c *Check[S, T]) call(ctx context.Context, measure MeasureFunc[S, T], previous Result[S, T]) outcome[T] {
	if c.cfg.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.cfg.Timeout)
		defer cancel()
	}
	if c.abandoned != nil {
		// The earlier call must return first. Each further call would block another thread.
		select {
		case <-c.abandoned:
			c.abandoned = nil
		case <-ctx.Done():
			return c.hang()
		}
	}
	returned := make(chan outcome[T], 1)
	go func() {
		value, err := measure(ctx, previous.Subject, previous.Value)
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
