package datadir

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

const (
	// writeBackStep is the part of a file that WriteBack submits at once. Even if every second page is dirty, a disk
	// with 3,000 requests per second writes it in a sixth of a second.
	writeBackStep = int64(8 * pg.MB)
	// smallBacklog is an amount of unwritten data whose flush other programs hardly notice.
	smallBacklog = 32 * pg.MB
)

// WriteBack writes the modified pages of the data directory, its WAL and its tablespaces to disk in small steps. Flush
// and the kernel's own writeback submit everything at once. If the disk is throttled, the commits of a server on that
// disk then wait behind those requests, possibly for long enough to cause a failover.
//
// WriteBack makes nothing durable; see sync_file_range(2). It may run while the files change, and skips those that it
// cannot open. It returns an error if a write fails or ctx is done.
func (s *FileSystems) WriteBack(ctx context.Context) error {
	unwritten, err := unwrittenBytes()
	if err == nil && unwritten < smallBacklog {
		return nil
	}
	visit := func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return nil
		}
		return writeBackFile(ctx, path)
	}
	for _, dir := range s.dirs {
		root := dir.Name() + "/" // it may be a symbolic link
		if err := s.as.Do(func() error { return filepath.WalkDir(root, visit) }); err != nil {
			return err
		}
	}
	return nil
}

func writeBackFile(ctx context.Context, path string) error {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil // the server may have removed it
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil
	}
	for offset := int64(0); offset < info.Size(); offset += writeBackStep {
		if err := ctx.Err(); err != nil {
			return err
		}
		err := unix.SyncFileRange(int(file.Fd()), offset, writeBackStep, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
		if errors.Is(err, errors.ErrUnsupported) {
			return nil
		}
		if err != nil {
			return &fs.PathError{Op: "write", Path: path, Err: err}
		}
	}
	return nil
}
