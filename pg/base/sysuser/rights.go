package sysuser

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Do runs fn with the user's file permissions instead of root's. It changes the file system identity of one thread, so
// fn must not start processes, or goroutines that open files. It returns the error of fn, or an error if the identity
// cannot be changed.
//
// See https://man7.org/linux/man-pages/man2/setfsuid.2.html.
func (u User) Do(fn func() error) error {
	if !u.Other {
		return fn()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before := identity{gid: os.Getegid(), groups: ownGroups()}
	before.uid, _ = unix.SetfsuidRetUid(-1) // an invalid ID changes nothing and returns the current one
	if before.uid == int(u.UID) {
		return fn() // within another Do
	}
	// Changing the identity clears the thread's parent-death signal.
	deathSignal := 0
	_ = unix.Prctl(unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&deathSignal)), 0, 0, 0)
	defer func() {
		if err := before.assume(); err != nil {
			panic("return from the identity of another user: " + err.Error()) // continuing would be unsafe
		}
		if deathSignal != 0 {
			_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(deathSignal), 0, 0, 0)
		}
	}()
	if err := (identity{uid: int(u.UID), gid: int(u.GID), groups: u.Groups}).assume(); err != nil {
		return fmt.Errorf("work on files as system user %s: %w", u.Name, err)
	}
	return fn()
}

// WithoutRoot returns a User for paths that PostgreSQL controls, such as tablespace locations. All its operations use
// the user's privileges, even in a directory owned by root. The one exception is the second attempt of RemoveExcept.
func (u User) WithoutRoot() User {
	u.neverRoot = true
	return u
}

// WithRoot undoes WithoutRoot, for paths in ramd's own directory.
func (u User) WithRoot() User {
	u.neverRoot = false
	return u
}

// At runs fn, which operates on path. It keeps root's privileges only if path is in a directory that the user cannot
// modify or replace. Anywhere else the user could have planted a symbolic link, so fn runs with the user's privileges.
func (u User) At(path string, fn func(path string) error) error {
	if !u.Other {
		return fn(path)
	}
	if parent, ok := u.resolveProtected(filepath.Dir(path)); ok && !u.neverRoot {
		return fn(filepath.Join(parent, filepath.Base(path)))
	}
	return u.Do(func() error { return fn(path) })
}

// valueAt is like User.At for a function that also returns a value.
func valueAt[T any](u User, path string, fn func(path string) (T, error)) (value T, err error) {
	err = u.At(path, func(path string) (err error) {
		value, err = fn(path)
		return err
	})
	return value, err
}

// maxLinks limits the number of symbolic links in a path, as in the kernel.
const maxLinks = 40

// resolveProtected returns dir with symbolic links resolved, and reports whether dir is protected from the user. It is
// protected if the user neither owns nor can write any directory in the path, and root owns every link.
func (u User) resolveProtected(dir string) (real string, ok bool) {
	if info, err := os.Lstat(dir); err == nil && !u.cannotModify(info, true) {
		return "", false // the usual case
	}
	return u.follow(dir, true)
}

// CanRedirect reports whether the user could make path resolve to a different location. The target of such a path must be
// accessed WithoutRoot.
func (u User) CanRedirect(path string) bool {
	_, ok := u.follow(path, false)
	return u.Other && !ok
}

// follow resolves a path from the root directory, including its symbolic links. It returns false as soon as the user
// could change the next element. The last element itself is checked only if the argument whole is true.
func (u User) follow(path string, whole bool) (real string, ok bool) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", false
	}
	const root = string(filepath.Separator)
	at := root // the part that has been resolved
	rest := strings.Split(path, root)
	links := 0
	for len(rest) > 0 {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		info, err := os.Lstat(next)
		isLink := err == nil && info.Mode().Type() == fs.ModeSymlink
		isLast := !isLink && len(rest) == 0
		if !whole && (errors.Is(err, fs.ErrNotExist) || isLast) {
			info, err = os.Lstat(at) // if the user can modify the parent, the user could replace the element with a link
			return next, err == nil && u.cannotModify(info, true)
		}
		if err != nil {
			return "", false
		}
		if !u.cannotModify(info, len(rest) == 0) {
			return "", false
		}
		if !isLink {
			at = next
			continue
		}
		target, err := os.Readlink(next)
		links++
		if err != nil || links > maxLinks {
			return "", false
		}
		// Continue with the elements of the link's target, which is relative to the link's directory unless it is
		// absolute.
		if filepath.IsAbs(target) {
			at = root
		}
		rest = append(strings.Split(target, root), rest...)
	}
	return at, true
}

// cannotModify reports whether the user cannot modify an element of a path. For all but the last element, a writable
// directory with the sticky bit, such as /tmp, counts as safe, because the user cannot replace the entries of others
// there. A directory of a third user, such as /home/ann, counts as safe too, because that user could move ramd's own
// directory anyway.
func (u User) cannotModify(info fs.FileInfo, last bool) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || stat.Uid == u.UID {
		return false
	}
	if info.Mode().Type() == fs.ModeSymlink {
		return stat.Uid == 0
	}
	if !last && info.Mode()&fs.ModeSticky != 0 {
		return true
	}
	byGroup := info.Mode()&0o020 != 0 && (stat.Gid == u.GID || slices.Contains(u.Groups, stat.Gid))
	return info.Mode()&0o002 == 0 && !byGroup
}

// identity holds the credentials that the kernel checks for file access.
type identity struct {
	uid, gid int
	groups   []uint32
}

// assume switches the calling thread to the identity. The other threads of the process keep theirs.
func (i identity) assume() error {
	dumpable := isDumpable()
	if _, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(i.groups)),
		uintptr(unsafe.Pointer(unsafe.SliceData(i.groups))), 0); errno != 0 {
		return os.NewSyscallError("setgroups", errno)
	}
	// These calls return the previous ID and no error. The privilege for setgroups also covers setfsgid.
	_, _ = unix.SetfsgidRetGid(i.gid)
	_, _ = unix.SetfsuidRetUid(i.uid)
	if uid, _ := unix.SetfsuidRetUid(-1); uid != i.uid {
		return fmt.Errorf("the kernel does not allow user %d", i.uid)
	}
	if dumpable {
		// The kernel has made the process non-dumpable, which hides it in /proc even from root without CAP_SYS_PTRACE.
		// Undo that, because the process still belongs to root.
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0)
	}
	return nil
}

// ownGroups returns the groups of the process, which do not change.
var ownGroups = sync.OnceValue(func() []uint32 {
	var groups []uint32
	ids, _ := unix.Getgroups()
	for _, id := range ids {
		groups = append(groups, uint32(id))
	}
	return groups
})

// isDumpable reports whether the process was dumpable before its first change of identity, as most are.
var isDumpable = sync.OnceValue(func() bool {
	dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return err == nil && dumpable == 1
})
