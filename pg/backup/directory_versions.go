package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// zfsMagic is the type of ZFS in statfs(2).
const zfsMagic = 0x2fc12fc1

// versionedFileSystems are known to change a directory's ctime along with its entries. Mounted buckets, for example, do
// not.
var versionedFileSystems = []uint32{
	unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.TMPFS_MAGIC, unix.NFS_SUPER_MAGIC, zfsMagic,
}

// settleTime is the age below which a ctime is no version, because another change could get the same timestamp.
const settleTime = 2 * time.Second

// versions implements store. It returns the inode and ctime of each directory two levels below prefix, by which a
// caller detects whether its cached listing is still valid. The zero directoryVersion means that the directory must be
// listed again.
func (d *directory) versions(ctx context.Context, prefix string) (map[string]directoryVersion, error) {
	root, err := d.root()
	if err != nil {
		return nil, err
	}
	defer root.Close()
	versions, settled := map[string]directoryVersion{}, time.Now().Add(-settleTime)
	err = eachSubdirectory(root, prefix, func(parent *os.Root, outer string) error {
		return eachSubdirectory(parent, outer, func(parent *os.Root, inner string) error {
			version, err := versionOf(parent, inner)
			if version.changed.After(settled) {
				version = directoryVersion{}
			}
			versions[prefix+outer+"/"+inner+"/"] = version
			return errors.Join(err, ctx.Err())
		})
	})
	if err != nil {
		return nil, d.failure(prefix+"*", err)
	}
	return versions, nil
}

// eachSubdirectory calls visit for the subdirectories of a directory in root. A directory that was deleted is empty.
func eachSubdirectory(root *os.Root, dir string, visit func(parent *os.Root, name string) error) error {
	parent, err := root.OpenRoot(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.Close()
	entries, err := fs.ReadDir(parent.FS(), ".")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if !entry.IsDir() || hidden(entry.Name()) {
			continue
		}
		if err := visit(parent, entry.Name()); err != nil {
			return err
		}
	}
	return nil
}

// versionOf returns the version of a directory. It is zero if the directory was deleted, or if its file system is not
// known to maintain the ctime. versionOf opens the directory, because only that makes an NFS client refresh its
// attributes.
func versionOf(parent *os.Root, name string) (directoryVersion, error) {
	f, err := parent.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return directoryVersion{}, nil
	} else if err != nil {
		return directoryVersion{}, err
	}
	defer f.Close()
	var system unix.Statfs_t
	var info unix.Stat_t
	err = errors.Join(unix.Fstatfs(int(f.Fd()), &system), unix.Fstat(int(f.Fd()), &info))
	if err != nil || !slices.Contains(versionedFileSystems, uint32(system.Type)) {
		return directoryVersion{}, err
	}
	return directoryVersion{info.Ino, time.Unix(info.Ctim.Unix())}, nil
}
