package disks

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// ErrNearlyFull is returned by WhileSpare.
var ErrNearlyFull = errors.New("free some space")

// spareCheckInterval is short, because a recovery writes hundreds of megabytes per second, and a disk for WAL may be small.
const spareCheckInterval = 20 * time.Millisecond

// WhileSpare calls work, and cancels it before it fills a disk that the node's server uses. It then returns
// ErrNearlyFull. dirs returns the directories to which work writes.
func WhileSpare(ctx context.Context, dirs func() []string, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for clock.Sleep(ctx, spareCheckInterval) {
			for _, dir := range dirs() {
				if SpareSpace(dir) == 0 {
					cancel(fmt.Errorf("the disk of %s is nearly full: %w", dir, ErrNearlyFull))
				}
			}
		}
	})
	err := work(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
