package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
)

// Workspace is the scratch directory, for a caller that recovers a backup in its subdirectories. It is valid only during
// WithWorkspace.
type Workspace struct {
	dir   *scratchDir
	limit pg.Bytes
}

// ErrDiskLimit is returned when a Workspace needs more disk space than it may use.
var ErrDiskLimit = errors.New("the disk limit was reached")

const (
	// minFreeSpace is the free space below which work in a Workspace is canceled, because the node's own server shares
	// its disk.
	minFreeSpace = 256 * pg.MB
	// diskCheckInterval is the shortest time between two measurements of a Workspace.
	diskCheckInterval = 200 * time.Millisecond
)

// WithWorkspace calls use with the empty scratch directory, and removes the directory and its processes afterwards, as
// Verify does. It returns ErrScratchBusy if the directory is in use.
//
// If the directory occupies more than limit bytes, or its file system is nearly full, the context of use is canceled
// and WithWorkspace returns ErrDiskLimit. The space is measured periodically, so the limit can be exceeded briefly.
func (r *Recoverer) WithWorkspace(ctx context.Context, limit pg.Bytes, use func(context.Context, *Workspace) error) error {
	// The empty path selects the default scratch directory, next to the data directory.
	return r.useScratch(ctx, "", func(s *scratchDir) error {
		w := &Workspace{dir: s, limit: limit}
		ctx, cancel := context.WithCancelCause(ctx)
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			cancel(w.watchDisk(ctx))
		}()
		err := use(ctx, w)
		cancel(nil)
		<-watched
		if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrDiskLimit) {
			return cause
		}
		return err
	})
}

// watchDisk returns ErrDiskLimit as soon as CheckDisk does, or nil when ctx is done. It spends at most a tenth of its
// time measuring.
func (w *Workspace) watchDisk(ctx context.Context) error {
	for pause := diskCheckInterval; clock.Sleep(ctx, pause); {
		started := time.Now()
		if err := w.CheckDisk(); err != nil {
			return err
		}
		pause = max(diskCheckInterval, 10*time.Since(started))
	}
	return nil
}

// CheckDisk returns ErrDiskLimit if the workspace exceeds its limit, or its file system is nearly full. Only the
// allocated blocks of sparse files count, and links are not followed. It is safe for concurrent use.
func (w *Workspace) CheckDisk() error {
	var needed pg.Bytes
	add := func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // the server has removed it
		}
		if info, err := entry.Info(); err == nil {
			needed += pg.Bytes(info.Sys().(*syscall.Stat_t).Blocks) * 512
		}
		return nil
	}
	_ = w.dir.r.dir.User.Do(func() error { return filepath.WalkDir(w.dir.path, add) })
	if needed > w.limit {
		return fmt.Errorf("%w: %s needs at least %s, and the limit is %s; raise --disk-limit, or choose another --node",
			ErrDiskLimit, w.dir.path, needed.Human(), w.limit.Human())
	}
	var stat syscall.Statfs_t
	if syscall.Statfs(w.dir.path, &stat) == nil && pg.Bytes(stat.Bavail)*pg.Bytes(stat.Bsize) < minFreeSpace {
		return fmt.Errorf("%w: less than %s would remain free on the file system of %s; free some space, or "+
			"choose another --node", ErrDiskLimit, minFreeSpace.Human(), w.dir.path)
	}
	return nil
}

// Path returns the path of the scratch directory, in which the caller may create files.
func (w *Workspace) Path() string { return w.dir.path }
