package restore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// checkSpace returns ErrNoSpace if a file system has too little free space for the backup. Space can still run out
// later, because other processes may write to the same file systems.
func (t *targets) checkSpace() error {
	type fileSystem struct {
		path   string
		needed int64
	}
	fileSystems := make(map[uint64]*fileSystem) // by device
	// The data directory and the tablespaces may share file systems, and may not exist yet.
	for _, d := range t.byOID {
		path, device, err := nearestExisting(d.path)
		if err != nil {
			return err
		}
		if fileSystems[device] == nil {
			fileSystems[device] = &fileSystem{path: path}
		}
		fileSystems[device].needed += d.needed
	}
	for _, f := range fileSystems {
		if free, err := freeSpace(f.path); err == nil && f.needed > free {
			return noSpaceError(f.path, f.needed, free)
		}
	}
	return nil
}

// nearestExisting returns path or its nearest existing ancestor, and the device that contains it.
func nearestExisting(path string) (string, uint64, error) {
	for {
		var stat unix.Stat_t
		err := unix.Stat(path, &stat)
		if err == nil {
			return path, stat.Dev, nil
		}
		if !errors.Is(err, unix.ENOENT) || path == filepath.Dir(path) {
			return "", 0, &os.PathError{Op: "stat", Path: path, Err: err}
		}
		path = filepath.Dir(path)
	}
}

// freeSpace returns the bytes available to unprivileged users on a file system, because such a user will own the files.
func freeSpace(path string) (int64, error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(path, &stat); err != nil {
		return 0, err
	}
	return int64(stat.Bavail) * stat.Bsize, nil
}

func noSpaceError(path string, needed, free int64) error {
	return fmt.Errorf("%w on the file system of %s: %d bytes are needed and %d are available; "+
		"free some space or choose another directory", ErrNoSpace, path, needed, free)
}

// explainNoSpace wraps ENOSPC and EDQUOT in ErrNoSpace and adds the free space. It returns other errors unchanged.
func (t *targets) explainNoSpace(err error) error {
	if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		return err
	}
	for _, d := range t.byOID {
		// A file system with less than 1 MB left is taken to be the full one.
		if free, statErr := freeSpace(d.path); statErr == nil && free < 1<<20 {
			return fmt.Errorf("%w: %w", noSpaceError(d.path, d.needed, free), err)
		}
	}
	return fmt.Errorf("%w: %w", ErrNoSpace, err)
}
