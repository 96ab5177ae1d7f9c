package sysuser

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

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
