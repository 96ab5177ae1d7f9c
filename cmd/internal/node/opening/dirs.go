package opening

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/backup/lazy"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// workDirs are the temporary directories of one run. Each is locked until the process exits, so a directory that has
// such a name and no lock was left by a killed process.
type workDirs struct {
	user sysuser.User
	// control has the sockets, the server's log and the mount point. It belongs to the user of this process, and the
	// others belong to PostgreSQL's. It also has a link to each of those, by which a run with other flags finds them.
	control string
	// cache has downloaded WAL and the files of package lazy.
	cache string
	// data and tablespaces are siblings of kept, if that is not empty, so that they can be renamed.
	data, tablespaces, kept string

	locked []lockedDir
}

type lockedDir struct {
	path  string
	owner sysuser.User
	lock  *os.File
}

const (
	mountName = "mount"
	// tablespacesSuffix turns the path of a kept data directory into that of the directory with its tablespaces.
	tablespacesSuffix = ".tablespaces"
)

func newDirName() string { return "ram-open-" + rand.Text()[:12] }

// dirName matches the results of newDirName.
var dirName = regexp.MustCompile(`^ram-open-[A-Z2-7]{12}$`)

func (d *workDirs) mountPoint() string { return filepath.Join(d.control, mountName) }

// controlParent returns TMPDIR if it is suitable for workDirs.control, and otherwise /tmp.
func controlParent(user sysuser.User) string {
	dir := os.TempDir()
	fitsSockets := instance.CheckStateDir(filepath.Join(dir, newDirName()), port) == nil
	// Whoever can replace an entry of the parent could redirect root's mount.
	info, err := os.Stat(dir)
	othersMayReplace := err == nil && info.Mode()&0o022 != 0 && info.Mode()&os.ModeSticky == 0
	isUnsafe := user.Other && (user.Owns(dir) || othersMayReplace)
	isSuitable := filepath.IsAbs(dir) && fitsSockets && !isUnsafe
	if isSuitable && user.CheckTraversal(dir) == nil {
		return dir
	}
	return "/tmp"
}

// create removes the directories of killed processes, and creates new ones. scratch and keep are as in Request. The
// caller must call remove even after an error.
func (d *workDirs) create(ctx context.Context, scratch, keep string, observer Observer) (err error) {
	if scratch, err = filepath.Abs(cmp.Or(scratch, os.Getenv("TMPDIR"), "/var/tmp")); err != nil {
		return err
	}
	dataParent := scratch
	if keep != "" {
		if err := d.prepareKept(keep); err != nil {
			return err
		}
		dataParent = filepath.Dir(d.kept)
	}
	if err := RemoveAbandoned(ctx, d.user, dataParent, scratch); err != nil {
		observer.warn("could not remove the files of an earlier run: %v", err)
	}
	if d.control, err = d.add(sysuser.User{}, controlParent(d.user)); err != nil {
		return err
	}
	if d.cache, err = d.addLinked(scratch); err != nil {
		return err
	}
	if d.tablespaces, err = d.addLinked(dataParent); err != nil {
		return err
	}
	d.data, err = d.addLinked(dataParent)
	return err
}

// addLinked adds a directory of PostgreSQL's user, and a link with the same name in control.
func (d *workDirs) addLinked(parent string) (string, error) {
	dir, err := d.add(d.user, parent)
	if err != nil {
		return "", err
	}
	return dir, os.Symlink(dir, filepath.Join(d.control, filepath.Base(dir)))
}

// prepareKept sets kept, and returns an error unless the directories can be renamed to it later.
func (d *workDirs) prepareKept(path string) (err error) {
	if d.kept, err = filepath.Abs(path); err != nil {
		return err
	}
	if err := d.checkKept(); err != nil {
		return err
	}
	return d.user.MakeParents(d.kept)
}

// checkKept returns an error unless the final names of the data directory and its tablespaces are both available.
func (d *workDirs) checkKept() error {
	for _, dir := range []string{d.kept, d.kept + tablespacesSuffix} {
		if err := d.user.At(dir, checkReplaceable); err != nil && !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("cannot keep the copy in %s: %w; choose a directory that does not exist", dir, err)
		}
	}
	return nil
}

// checkReplaceable returns an error unless a path is an empty directory that can be removed. The directory stays, so
// that a run which fails has changed nothing.
func checkReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return syscall.ENOTDIR
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	if len(entries) > 0 {
		return syscall.ENOTEMPTY
	}
	// A rename needs the same permissions as the removal, and also fails for a mount point.
	aside := path + "." + newDirName()
	if err := syscall.Rename(path, aside); err != nil {
		return err
	}
	return syscall.Rename(aside, path)
}

// replace renames a directory to a path that has passed checkReplaceable.
func (d *workDirs) replace(from, to string) error {
	// PostgreSQL's user may not be allowed to rename over a directory of root.
	if err := d.user.At(to, syscall.Rmdir); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("cannot replace %s: %w", to, err)
	}
	return d.user.Rename(from, to)
}

// add creates and locks a directory.
func (d *workDirs) add(owner sysuser.User, parent string) (string, error) {
	if _, err := os.Stat(parent); err != nil {
		return "", err
	}
	if err := d.user.CheckTraversal(parent); err != nil {
		return "", err
	}
	// Another process may take the directory for abandoned before it is locked.
	var err error
	for range 10 {
		dir := lockedDir{path: filepath.Join(parent, newDirName()), owner: owner}
		if err = owner.MakeDir(dir.path); err != nil {
			continue
		}
		if dir.lock, err = datadir.Lock(owner, dir.path); err != nil {
			continue
		}
		d.locked = append(d.locked, dir)
		if _, err = owner.Lstat(dir.path); err == nil {
			return dir.path, nil
		}
	}
	return "", err
}

// link replaces an entry of the data directory with a symbolic link.
func (d *workDirs) link(name, target string) error {
	path := filepath.Join(d.data, name)
	if err := d.user.RemoveAll(path); err != nil {
		return err
	}
	return d.user.Symlink(target, path)
}

// keep gives the stopped data directory and its tablespaces their final names.
func (d *workDirs) keep() error {
	// The program may have created a file there. The tablespaces must then not be kept alone.
	if err := d.checkKept(); err != nil {
		return err
	}
	links, err := datadir.TablespaceLinks(d.user, d.data)
	if err != nil {
		return err
	}
	for oid := range links {
		if err := d.link(filepath.Join("pg_tblspc", oid), filepath.Join(d.kept+tablespacesSuffix, oid)); err != nil {
			return err
		}
	}
	if len(links) > 0 {
		if err := d.replace(d.tablespaces, d.kept+tablespacesSuffix); err != nil {
			return err
		}
	}
	if err := d.replace(d.data, d.kept); err != nil {
		return err
	}
	return errors.Join(d.user.SyncDir(filepath.Join(d.kept, "pg_tblspc")), d.user.SyncDir(filepath.Dir(d.kept)))
}

// remove removes the directories, even if ctx is done.
func (d *workDirs) remove(ctx context.Context) (err error) {
	for _, dir := range slices.Backward(d.locked) {
		err = errors.Join(err, dir.remove(ctx))
	}
	return err
}

// remove removes any of the workDirs with its server or its mount, and releases the lock.
func (d lockedDir) remove(ctx context.Context) error {
	defer d.lock.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	if _, err := d.owner.Lstat(filepath.Join(d.path, "PG_VERSION")); err == nil {
		if err := guard.KillLeftovers(ctx, d.path); err != nil {
			return err
		}
		_ = datadir.AllowTablespaces(d.owner, d.path, true) // otherwise its links cannot be removed
	}
	if !d.owner.Other {
		if err := lazy.Unmount(filepath.Join(d.path, mountName)); err != nil {
			return err
		}
	}
	var err error
	// Retry, because a killed restore_command may still be writing.
	clock.PollFor(ctx, time.Second, 50*time.Millisecond, func() bool {
		err = d.owner.RemoveAll(d.path)
		return err == nil
	})
	return err
}

// RemoveAbandoned removes the servers, mounts and files that killed processes of this user have left. user is
// PostgreSQL's user, and parents are values of Request.ScratchDir. It continues after an error.
func RemoveAbandoned(ctx context.Context, user sysuser.User, parents ...string) (err error) {
	for _, parent := range slices.Compact(append(slices.Clone(parents), controlParent(user))) {
		entries, _ := os.ReadDir(parent) // a missing directory has no leftovers
		for _, entry := range entries {
			if entry.IsDir() && dirName.MatchString(entry.Name()) {
				err = errors.Join(err, removeIfAbandoned(ctx, user, filepath.Join(parent, entry.Name())))
			}
		}
	}
	return err
}

func removeIfAbandoned(ctx context.Context, user sysuser.User, path string) error {
	lock, err := datadir.Lock(sysuser.User{}, path)
	if err != nil {
		return nil // it is in use, or belongs to another user
	}
	defer lock.Close()
	info, err := lock.Stat()
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t).Uid
	isOwn := owner == uint32(os.Geteuid())
	// The links of another user could lead anywhere.
	if isOwn {
		if err := removeLinked(ctx, user, path); err != nil {
			return err
		}
	}
	switch {
	case owner == user.UID:
		return lockedDir{path, user, lock}.remove(ctx)
	case isOwn:
		return lockedDir{path, sysuser.User{}, lock}.remove(ctx)
	}
	return nil
}

// removeLinked removes the directories to which addLinked has created links in control.
func removeLinked(ctx context.Context, user sysuser.User, control string) error {
	entries, err := os.ReadDir(control)
	for _, entry := range entries {
		target, _ := os.Readlink(filepath.Join(control, entry.Name()))
		if dirName.MatchString(filepath.Base(target)) {
			err = errors.Join(err, removeIfAbandoned(ctx, user, target))
		}
	}
	return err
}
