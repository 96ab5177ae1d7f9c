package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// FileSystems are the file systems of a data directory, its WAL and its tablespaces.
type FileSystems struct {
	as   sysuser.User
	dirs []*os.File
}

// OpenFileSystems opens the file systems of the data directory dir. It should precede the writes that Flush is to make
// durable, because syncfs(2) may omit the write errors from before that. It returns an error if a directory cannot be
// opened. The caller must call Close.
func OpenFileSystems(as sysuser.User, dir string) (*FileSystems, error) {
	external, err := externalDirs(as, dir)
	if err != nil {
		return nil, err
	}
	s := &FileSystems{as: as}
	for _, path := range append(external, dir) {
		// The target of a tablespace link may be relative to pg_tblspc.
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, "pg_tblspc", path)
		}
		err := as.Do(func() error {
			f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
			if err != nil {
				return err
			}
			s.dirs = append(s.dirs, f)
			return nil
		})
		if err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// Close closes the directories.
func (s *FileSystems) Close() {
	for _, f := range s.dirs {
		f.Close()
	}
}

// Flush makes everything on the file systems durable with syncfs(2), including the files of other programs.
func (s *FileSystems) Flush() error {
	for _, f := range s.dirs {
		if err := unix.Syncfs(int(f.Fd())); err != nil {
			return fmt.Errorf("flush %s to disk: %w", f.Name(), err)
		}
	}
	return nil
}

// SyncMethodSetting selects how PostgreSQL 14 and later flush a data directory that was not shut down cleanly.
const SyncMethodSetting = "recovery_init_sync_method"

const (
	// minFilesForSyncfs is the number of files below which an fsync of each takes at most a few seconds, so that it is
	// not worth depending on the writes of other programs.
	minFilesForSyncfs = 5000
	// bytesPerFsync is about the amount of data that a disk writes in the time of one fsync of an unchanged file.
	bytesPerFsync = 64 << 10
)

// PreferSyncfs reports whether Flush should replace an fsync of every file. If the configuration sets
// SyncMethodSetting, that decides. Otherwise the result is true if syncfs(2) is both as reliable and faster. It is
// slower if the directory has few files, or other programs have much data waiting to be written.
func (s *FileSystems) PreferSyncfs(files pg.ConfigFiles) bool {
	entries, _ := pg.ParseConf(files.Managed + "\n" + files.Auto)
	if method, set := pg.EffectiveConf(entries)[SyncMethodSetting]; set {
		return method == "syncfs"
	}
	unreliable := func(f *os.File) bool { return !reliableSyncfs(f) }
	if slices.ContainsFunc(s.dirs, unreliable) {
		return false
	}
	count := 0
	for _, f := range s.dirs {
		if s.as.Do(func() error { return countFiles(f.Name(), 0, &count) }) != nil {
			return false
		}
	}
	unwritten, err := unwrittenBytes()
	return err == nil && SyncfsIsFaster(count, unwritten)
}

// SyncfsIsFaster reports whether one syncfs(2) is expected to take less time than an fsync of each of so many files.
// unwritten is the amount of data that the whole host has yet to write.
func SyncfsIsFaster(files int, unwritten pg.Bytes) bool {
	return files >= minFilesForSyncfs && unwritten <= pg.Bytes(files)*bytesPerFsync
}

// reliableSyncfs reports whether syncfs(2) is known to be equivalent to an fsync of every file on the file system of a
// directory. It reports write errors only since Linux 5.8, and FUSE, for example, does not pass it on.
func reliableSyncfs(dir *os.File) bool {
	var kernel unix.Utsname
	var system unix.Statfs_t
	if unix.Uname(&kernel) != nil || unix.Fstatfs(int(dir.Fd()), &system) != nil {
		return false
	}
	version := make([]int, 2)
	_, _ = fmt.Sscanf(unix.ByteSliceToString(kernel.Release[:]), "%d.%d", &version[0], &version[1])
	return slices.Compare(version, []int{5, 8}) >= 0 && slices.Contains(
		[]uint32{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.TMPFS_MAGIC}, uint32(system.Type))
}

// countFiles adds the number of entries below dir to count. It returns an error if a directory is not on the given
// device, because syncfs would omit it. Device zero stands for that of dir. Like PostgreSQL, countFiles skips
// directories that the user may not read, such as lost+found.
func countFiles(dir string, device uint64, count *int) error {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrPermission) {
		return nil
	} else if err != nil {
		return err
	}
	defer f.Close()
	var info unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &info); err != nil {
		return err
	}
	if device != 0 && info.Dev != device {
		return fmt.Errorf("%s is a mount point", dir)
	}
	entries, err := f.ReadDir(-1)
	*count += len(entries)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.IsDir() {
			continue
		}
		if err := countFiles(filepath.Join(dir, entry.Name()), info.Dev, count); err != nil {
			return err
		}
	}
	return nil
}

// unwrittenBytes returns the amount of data that this host has yet to write, to all its file systems.
func unwrittenBytes() (pg.Bytes, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	memory, err := proc.Meminfo()
	if err != nil || memory.DirtyBytes == nil || memory.WritebackBytes == nil {
		return 0, errors.Join(errors.New("the amount of unwritten data is unknown"), err)
	}
	return pg.Bytes(*memory.DirtyBytes + *memory.WritebackBytes), nil
}

// RecoverySettings returns the settings for the command line with which a server flushes the data directory fastest
// after a crash, a rewind or a clone. The result is empty if the configuration files suffice, or cannot be read.
func (d *Dir) RecoverySettings() map[string]string {
	files, err := d.Conf.Read()
	if _, exists := pg.LookupSetting(SyncMethodSetting, d.Major); err != nil || !exists {
		return nil
	}
	systems, err := OpenFileSystems(d.User, d.Path)
	if err != nil {
		return nil
	}
	defer systems.Close()
	if !systems.PreferSyncfs(files) {
		return nil
	}
	return map[string]string{SyncMethodSetting: "syncfs"}
}
