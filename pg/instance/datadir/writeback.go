package datadir

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/pace"
)

const (
	// smallBacklog is an amount of unwritten data whose flush other programs hardly notice.
	smallBacklog = 32 * pg.MB
	// backlogInterval is the interval at which AwaitBacklog measures. A checkpoint writes about smallBacklog in that time.
	backlogInterval = 25 * time.Millisecond
)

// AwaitBacklog waits until the host's unwritten data has grown noticeably, but at most for limit. It reports false if ctx
// is done first.
func AwaitBacklog(ctx context.Context, limit time.Duration) bool {
	began := time.Now()
	least, _ := unwrittenBytes() // always zero if it is unknown
	return clock.Poll(ctx, backlogInterval, func() bool {
		unwritten, _ := unwrittenBytes()
		least = min(least, unwritten)
		return unwritten-least >= smallBacklog || time.Since(began) >= limit
	})
}

// WriteBack applies pace.WriteBack to the files of the data directory, its WAL and its tablespaces, and returns its
// errors. It may run while the files change, and skips those that it cannot open.
func (s *FileSystems) WriteBack(ctx context.Context, slow func()) error {
	unwritten, err := unwrittenBytes()
	if err == nil && unwritten < smallBacklog {
		return nil
	}
	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		return writeBackFile(ctx, path, slow)
	}
	for _, dir := range s.dirs {
		root := dir.Name() + "/" // it may be a symbolic link
		if err := s.as.Do(func() error { return filepath.WalkDir(root, visit) }); err != nil {
			return err
		}
	}
	return nil
}

func writeBackFile(ctx context.Context, path string, slow func()) error {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil // the server may have removed it
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil
	}
	return pace.WriteBack(ctx, file, info.Size(), slow)
}
