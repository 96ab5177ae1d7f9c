package recovery

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// writeBackPause is the longest time between two passes of withWriteBack. It is far less than the 30 s after which Linux
// writes a whole file at once (vm.dirty_expire_centisecs).
const writeBackPause = 2 * time.Second

// withWriteBack calls modify, and writes its changes of a temporary data directory to disk gradually, because the node's
// own server shares that disk.
func (r *Recoverer) withWriteBack(ctx context.Context, dataDir string, modify func() error) error {
	systems, err := datadir.OpenFileSystems(r.dir.User, dataDir)
	if err != nil {
		return err
	}
	defer systems.Close()

	modifying, stop := context.WithCancel(ctx)
	var background errgroup.Group
	background.Go(func() error {
		for datadir.AwaitBacklog(modifying, writeBackPause) {
			if err := catchUp(ctx, dataDir, systems); err != nil {
				return err
			}
		}
		return nil
	})
	err = modify()
	stop()
	if err := cmp.Or(err, background.Wait()); err != nil {
		return err
	}
	return systems.WriteBack(ctx, nil)
}

// maxSuspension is the time after which a suspended server runs again, until the next slow write. It is far less than the
// time after which a replay counts as stalled.
const maxSuspension = 5 * time.Second

// catchUp writes the changes of the temporary server to disk, and suspends that server if the disk falls behind. A
// checkpoint without fsync would otherwise move all its buffers to the page cache within seconds. The kernel would then
// begin its own writeback, and submit them at once.
func catchUp(ctx context.Context, dataDir string, systems *datadir.FileSystems) error {
	var suspensions errgroup.Group
	suspensions.SetLimit(1)
	passing, endPass := context.WithCancel(ctx)
	err := systems.WriteBack(ctx, func() {
		suspensions.TryGo(func() error {
			resume := guard.SuspendBackground(dataDir)
			defer resume()
			clock.Sleep(passing, maxSuspension)
			return nil
		})
	})
	endPass()
	return cmp.Or(err, suspensions.Wait())
}
