package datadir

import (
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Reserve is a file that reserves space on a file system, to be freed when PostgreSQL needs the space. The file is next
// to a directory rather than inside it, so that clones and backups do not include the file. The zero value means no
// reserve.
type Reserve struct {
	Path string
	as   sysuser.User
}

const reserveSuffix = ".ram-reserve"

// ReserveOf returns the reserve for a data directory or its pg_wal, and the space that it currently occupies. It
// returns the zero Reserve if dir is a mount point, because a sibling file would be on another file system.
func ReserveOf(as sysuser.User, dir string) (r Reserve, taken pg.Bytes) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return Reserve{}, 0
	}
	var inside, beside, file unix.Stat_t
	if unix.Stat(dir, &inside) != nil || unix.Stat(filepath.Dir(dir), &beside) != nil {
		return Reserve{}, 0
	}
	if isMountPoint := inside.Dev != beside.Dev; isMountPoint {
		return Reserve{}, 0
	}
	if !as.Owns(dir) { // pg_wal may be a symlink to any location
		as = as.WithoutRoot()
	}
	r = Reserve{dir + reserveSuffix, as}
	if unix.Lstat(r.Path, &file) == nil {
		taken = pg.Bytes(file.Blocks) * 512 // the unit of st_blocks; see stat(2)
	}
	return r, taken
}

// Allocate reserves size bytes with fallocate(2). If that fails, for example because the file system does not support
// it, Allocate removes the file and returns an error.
func (r Reserve) Allocate(size int64) error {
	file, err := r.as.OpenOrCreate(r.Path)
	if err != nil {
		return fmt.Errorf("reserve disk space: %w", err)
	}
	err = unix.Fallocate(int(file.Fd()), 0, 0, size)
	if err = errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("reserve disk space: %w", errors.Join(err, r.Free()))
	}
	return nil
}

// Free releases the reserved space by removing the file. It does nothing if the file does not exist, and returns an
// error if it cannot be removed.
func (r Reserve) Free() error {
	if err := RemoveIfExists(r.as, r.Path); err != nil {
		return fmt.Errorf("free reserved disk space: %w", err)
	}
	return nil
}

// freeReserves removes the reserves of a data directory that is no longer used.
func freeReserves(as sysuser.User, dataDir string) error {
	var problems []error
	for _, dir := range []string{dataDir, filepath.Join(dataDir, "pg_wal")} {
		if r, taken := ReserveOf(as, dir); taken > 0 {
			problems = append(problems, r.Free())
		}
	}
	return errors.Join(problems...)
}
