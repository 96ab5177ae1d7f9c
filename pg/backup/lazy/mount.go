// Package lazy presents files of a backup as a writable FUSE file system, and downloads their blocks when they are read.
//
// The directory tree is in memory. A chunk is a range of a file that is downloaded as a whole, into a cache of limited
// size. An overlay is a sparse local file with the blocks that have been written to one file. Nothing is durable.
package lazy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Options configures Mount.
type Options struct {
	Backup *blocks.Backup
	// MountPoint is an empty directory that only the user of this process can replace.
	MountPoint string
	// Dir is a directory of User for the cache and the overlays. The caller removes it.
	Dir string
	// User owns all files. Only root can access them too.
	User sysuser.User
	// CacheSize limits the chunks on disk. It is raised to the size that read-ahead needs.
	CacheSize pg.Bytes
	// Workers raises the concurrent downloads and the read-ahead, as in backup.Transfers.
	Workers int
	// OnError receives the cause of each failed operation, which the kernel cannot pass on. It is called concurrently.
	OnError func(error)
}

// FS is a mounted file system.
type FS struct {
	options Options
	root    *directory
	cache   *cache
	serial  atomic.Uint64 // of the latest file in Options.Dir
}

const device = "/dev/fuse"

// Mount mounts an empty file system. Once ctx is done, reads that need the repository fail. The caller must call Close.
// Mount returns an error if FUSE is not available to this process.
func Mount(ctx context.Context, o Options) (*FS, error) {
	if err := unix.Access(device, unix.R_OK|unix.W_OK); err != nil {
		return nil, &os.PathError{Op: "open", Path: device, Err: err}
	}
	m := &FS{options: o}
	m.root = &directory{fs: m}
	// Every change passes through the kernel, so its caches stay valid.
	valid := time.Hour
	_, err := fs.Mount(o.MountPoint, m.root, &fs.Options{
		UID: o.User.UID, GID: o.User.GID, EntryTimeout: &valid, AttrTimeout: &valid, NegativeTimeout: &valid,
		MountOptions: fuse.MountOptions{
			Name: "ram", DirectMountStrict: os.Geteuid() == 0, AllowOther: o.User.Other,
			Options: []string{"default_permissions"}, DisableXAttrs: true, DisableReadDirPlus: true,
			Logger: log.New(io.Discard, "", 0),
		},
	})
	if err != nil {
		return nil, errors.Join(err, Unmount(o.MountPoint))
	}
	closeDeviceOnExec()
	m.cache = newCache(ctx, m)
	return m, nil
}

// closeDeviceOnExec keeps child processes from inheriting the descriptor that the library opens as root. The kernel
// aborts the file system only when that is closed, so the children would hang forever if this process were killed.
func closeDeviceOnExec() {
	links, _ := filepath.Glob("/proc/self/fd/*")
	for _, link := range links {
		if target, _ := os.Readlink(link); target == device {
			descriptor, _ := strconv.Atoi(filepath.Base(link))
			unix.CloseOnExec(descriptor)
		}
	}
}

// Load adds the backup's files and directories for which include returns true, under the paths that they have in the
// backup. It must be called once, before the file system is used. It returns the errors of blocks.Backup.Files.
func (m *FS) Load(ctx context.Context, include func(path string) bool) error {
	for f, err := range m.options.Backup.Files(ctx) {
		if err != nil {
			return err
		}
		if include(f.Path) && !m.add(ctx, f) {
			return fmt.Errorf("%w: the map lists %q twice, or below a file", backup.ErrDamaged, f.Path)
		}
	}
	return nil
}

// add adds a file or directory with its parents. It returns false if the path conflicts with an earlier one.
func (m *FS) add(ctx context.Context, f blocks.File) bool {
	names := strings.Split(f.Path, "/")
	if !f.Dir {
		names = names[:len(names)-1]
	}
	dir := m.root
	for _, name := range names {
		if dir.GetChild(name) == nil {
			dir.AddChild(name, dir.newDirectory(ctx), false)
		}
		child, isDir := dir.GetChild(name).Operations().(*directory)
		if !isDir {
			return false
		}
		dir = child
	}
	if f.Dir {
		return true
	}
	added := newFile(m, f)
	if isCatalog(f) {
		dir.catalogs.add(&added.source)
	}
	return dir.AddChild(path.Base(f.Path), dir.NewPersistentInode(ctx, added, fs.StableAttr{}), false)
}

// Interrupt fails the reads that wait for the current downloads, unless those end soon. It does not block.
func (m *FS) Interrupt() { m.cache.interrupt() }

// Close cancels the downloads, and unmounts the file system.
func (m *FS) Close() error {
	m.cache.close()
	return Unmount(m.options.MountPoint)
}

// Unmount detaches a file system, even if it is in use or its process was killed, and removes the mount point. It
// returns nil if there is none.
func Unmount(mountPoint string) error {
	err := unix.Rmdir(mountPoint)
	if err == nil || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	err = unix.Unmount(mountPoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
	for _, helper := range []string{"fusermount3", "/bin/fusermount3", "fusermount"} {
		if errors.Is(err, unix.EPERM) || errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
			err = exec.Command(helper, "-u", "-z", mountPoint).Run()
		}
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", mountPoint, err)
	}
	return os.Remove(mountPoint)
}

// newPath returns an unused path for a chunk or an overlay.
func (m *FS) newPath() string {
	return filepath.Join(m.options.Dir, strconv.FormatUint(m.serial.Add(1), 10))
}

// create creates a chunk or an overlay. The user can redirect its path, so root's privileges are not used.
func (m *FS) create(path string) (f *os.File, err error) {
	err = m.options.User.Do(func() (err error) {
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	return f, err
}

// open opens a file that create has made. It checks the owner instead of changing the identity, which would take longer
// than the read or write itself.
func (m *FS) open(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW|unix.O_NOCTTY|unix.O_NONBLOCK, 0)
	if err != nil || !m.options.User.Other {
		return f, err
	}
	if info, err := f.Stat(); err != nil || info.Sys().(*syscall.Stat_t).Uid != m.options.User.UID {
		f.Close()
		return nil, &os.PathError{Op: "open", Path: path, Err: os.ErrPermission}
	}
	return f, nil
}

// errno reports the error of an operation, which may be nil, and returns the result for the kernel.
func (m *FS) errno(err error) syscall.Errno {
	if err == nil {
		return 0
	}
	if m.cache.ctx.Err() == nil {
		m.options.OnError(err)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return syscall.ENOSPC
	}
	// No other number is passed on, because PostgreSQL takes ENOENT for a dropped relation.
	return syscall.EIO
}
