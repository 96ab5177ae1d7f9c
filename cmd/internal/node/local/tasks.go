package local

import (
	"context"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// Tick returns true at the next multiple of interval, or false if ctx is done first. It waits for at most
// interval, even if the clock is set. Permanent polls use it so that they share their wakeups, which cost more CPU time
// than their work.
func Tick(ctx context.Context, interval time.Duration) bool {
	return clock.Sleep(ctx, untilTick(interval))
}

// untilTick returns the time until the next multiple of interval.
func untilTick(interval time.Duration) time.Duration {
	now := time.Now()
	return interval - now.Sub(now.Truncate(interval))
}

// RunTasks calls current at the given interval, and calls run in another goroutine each time that the result changes to
// a nonzero task. The context of run is canceled at the next change, and two calls of run never overlap. RunTasks
// returns when ctx is done and run has returned.
func RunTasks[T comparable](ctx context.Context, interval time.Duration, current func() T, run func(context.Context, T)) {
	var none T
	for ctx.Err() == nil {
		task := current()
		taskCtx, cancel := context.WithCancel(ctx)
		var running sync.WaitGroup
		if task != none {
			running.Go(func() { run(taskCtx, task) })
		}
		for Tick(ctx, interval) && current() == task {
		}
		cancel()
		running.Wait()
	}
}
