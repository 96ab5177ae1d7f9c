package sysuser

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// ErrInUse is returned by a removal that has removed everything except the parts that it must keep.
var ErrInUse = errors.New("mounted or in use")

// Keep selects the parts of a directory tree that RemoveExcept leaves in place.
type Keep struct {
	// Paths are kept with their contents, and with the symbolic links among their elements. They are compared by inode,
	// so they may be spelled in any way. They need not exist.
	Paths []string
	// Markers are relative paths. A subdirectory that contains one of them is kept.
	Markers []string
}

// RemoveAll is User.RemoveAll with the privileges of the caller.
func RemoveAll(path string) error { return User{}.RemoveAll(path) }

// RemoveAll is RemoveExcept for a tree that ram has named and filled itself.
func (u User) RemoveAll(path string) error { return u.RemoveExcept(path, Keep{}) }

// RemoveExcept removes a file or a directory tree without following links. It is ram's only recursive deletion (S7).
// An empty or missing path is not an error.
//
// It never enters a file system that is mounted below path, the data directory of a running server, or a part that keep
// selects. It removes the rest, and then returns ErrInUse. If path itself is a mount point, it is emptied, with the
// same error.
//
// It uses the privileges that At chooses. If those do not suffice, and the user owns the parent directory, it makes a
// second attempt as root. Files of root remain in such a directory if ramd was killed during a restore.
func (u User) RemoveExcept(path string, keep Keep) error {
	if path == "" {
		return nil
	}
	path = filepath.Clean(path)
	name := filepath.Base(path)
	if name == "." || !filepath.IsLocal(name) {
		return &fs.PathError{Op: "remove", Path: path, Err: fs.ErrInvalid}
	}
	r := removal{user: u, inodes: inodesOf(keep.Paths), markers: keep.Markers}
	err := u.At(path, func(path string) error {
		if _, err := os.Lstat(path); err != nil {
			return ignoreMissing(err)
		}
		parent, err := os.OpenRoot(filepath.Dir(path))
		if err != nil {
			return ignoreMissing(err)
		}
		defer parent.Close()
		return r.run(parent, name)
	})
	if !u.Other || !errors.Is(err, fs.ErrPermission) {
		return err
	}
	var parent *os.Root
	opened := u.Do(func() (err error) {
		parent, err = os.OpenRoot(filepath.Dir(path))
		return err
	})
	if opened != nil {
		return err
	}
	defer parent.Close()
	// The open directory cannot be swapped, and os.Root confines the removal to it. The user owns the directory, and so
	// could have renamed or replaced the path anyway.
	if info, statErr := parent.Stat("."); statErr != nil || !u.isOwner(info) {
		return err
	}
	return r.run(parent, name)
}

// inodesOf describes the files to which paths lead, and the symbolic links among their elements.
func inodesOf(paths []string) (inodes []fs.FileInfo) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			inodes = append(inodes, info)
		}
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSymlink {
				inodes = append(inodes, info)
			}
		}
	}
	return inodes
}

// removal is one call of RemoveExcept.
type removal struct {
	user    User
	inodes  []fs.FileInfo
	markers []string

	// top is the path to remove, and kept has the paths that the current attempt has left in place.
	top  string
	kept []string
}

// run makes one attempt to remove an entry of parent.
func (r *removal) run(parent *os.Root, name string) error {
	r.top, r.kept = filepath.Join(parent.Name(), name), nil
	if err := ignoreMissing(r.remove(parent, r.top)); err != nil {
		return fmt.Errorf("remove %s: %w", r.top, err)
	}
	if len(r.kept) > 0 {
		return fmt.Errorf("did not remove %s: %w", strings.Join(r.kept, ", "), ErrInUse)
	}
	return nil
}

// remove removes path, which is an entry of parent, or adds to r.kept.
func (r *removal) remove(parent *os.Root, path string) error {
	name := filepath.Base(path)
	info, err := parent.Lstat(name)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(r.inodes, func(kept fs.FileInfo) bool { return os.SameFile(kept, info) }) {
		r.kept = append(r.kept, path)
		return nil
	}
	// rmdir(2) returns EBUSY for any mount point, whereas a device number does not reveal a bind mount. A subdirectory
	// is therefore entered only after rmdir has failed because of its content.
	err = parent.Remove(name)
	hasContent := errors.Is(err, fs.ErrExist) // ENOTEMPTY or EEXIST
	if err != nil && info.IsDir() && (hasContent || path == r.top) {
		keptBefore := len(r.kept)
		if err := r.empty(parent, path); err != nil || len(r.kept) > keptBefore {
			return err
		}
		err = parent.Remove(name)
	}
	if errors.Is(err, syscall.EBUSY) {
		r.kept = append(r.kept, path)
		return nil
	}
	return err
}

// empty is like remove for the contents of a directory. It continues after an error, and returns the first one.
func (r *removal) empty(parent *os.Root, path string) error {
	dir, err := parent.OpenRoot(filepath.Base(path))
	if err != nil {
		return err
	}
	defer dir.Close()
	contains := func(marker string) bool {
		_, err := dir.Lstat(marker)
		return err == nil
	}
	isMarked := path != r.top && slices.ContainsFunc(r.markers, contains)
	if isMarked || r.serverRunsIn(dir) {
		r.kept = append(r.kept, path)
		return nil
	}
	entries, err := fs.ReadDir(dir.FS(), ".")
	for _, entry := range entries {
		err = cmp.Or(err, ignoreMissing(r.remove(dir, filepath.Join(path, entry.Name()))))
	}
	return err
}

// serverRunsIn reports whether dir is the working directory of the process in its postmaster.pid. The file alone may be
// stale, or a copy.
func (r *removal) serverRunsIn(dir *os.Root) bool {
	file, err := dir.OpenFile("postmaster.pid", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer file.Close()
	// A read at an offset fails on a named pipe, where an ordinary one could block.
	const maxLine = 32
	var pid int
	if _, err := fmt.Fscan(io.NewSectionReader(file, 0, maxLine), &pid); err != nil {
		return false
	}
	// Without CAP_SYS_PTRACE, only the owner of a process can follow this link.
	var workingDir fs.FileInfo
	err = r.user.Do(func() (err error) {
		workingDir, err = os.Stat(fmt.Sprintf("/proc/%d/cwd", pid))
		return err
	})
	if err != nil {
		return false
	}
	info, err := dir.Stat(".")
	return err == nil && os.SameFile(info, workingDir)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
