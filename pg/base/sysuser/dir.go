package sysuser

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// MakeDir creates a directory that belongs to the user and has mode 0700. If the directory exists, MakeDir changes its
// owner and mode. It returns an error if path is a symbolic link.
func (u User) MakeDir(path string) error {
	return u.At(path, func(path string) error {
		if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		dir, err := openDir(path)
		if err != nil {
			return err
		}
		defer dir.Close()
		if err := u.chown(dir); err != nil {
			return err
		}
		return dir.Chmod(0o700)
	})
}

// MakeParents creates the missing directories above a path, with mode 0755 regardless of the umask. The user must be
// able to enter them even if they belong to root.
func (u User) MakeParents(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := u.MakeParents(parent); err != nil {
		return err
	}
	err := u.At(parent, func(parent string) error {
		if err := os.Mkdir(parent, 0o755); err != nil {
			return err
		}
		return os.Chmod(parent, 0o755)
	})
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// CheckWritable returns an error if files cannot be created in a directory.
func (u User) CheckWritable(dir string) error {
	// At chooses the privileges by the parent of its path, so it gets the name of a file in dir.
	return u.At(filepath.Join(dir, "new"), func(path string) error {
		return unix.Faccessat(unix.AT_FDCWD, filepath.Dir(path), unix.W_OK|unix.X_OK, unix.AT_EACCESS)
	})
}

// OpenDir opens a directory. It returns an error if path is a symbolic link.
func (u User) OpenDir(path string) (*os.File, error) { return valueAt(u, path, openDir) }

func openDir(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
}

// ReadDir lists a directory, sorted by name.
func (u User) ReadDir(path string) ([]fs.DirEntry, error) { return valueAt(u, path, os.ReadDir) }

// PathsWithPrefix returns the paths that start with prefix, whose last element is a partial file name. A missing parent
// directory is not an error.
func (u User) PathsWithPrefix(prefix string) ([]string, error) {
	parent, begin := filepath.Split(prefix)
	entries, err := u.ReadDir(filepath.Clean(parent))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var paths []string
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), begin) {
			paths = append(paths, filepath.Join(parent, entry.Name()))
		}
	}
	return paths, err
}

// SyncDir flushes a directory, so that renamed and new files in it survive a crash.
func (u User) SyncDir(path string) error { return u.At(path, syncDir) }

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// IsEmptyOrAbsent reports whether a path does not exist or is an empty directory.
func (u User) IsEmptyOrAbsent(path string) (bool, error) {
	return valueAt(u, path, func(path string) (bool, error) {
		dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if errors.Is(err, fs.ErrNotExist) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		defer dir.Close()
		// EOF means an empty directory. Any other kind of file counts as content.
		if _, err = dir.Readdirnames(1); errors.Is(err, io.EOF) || errors.Is(err, syscall.ENOTDIR) {
			return errors.Is(err, io.EOF), nil
		}
		return false, err
	})
}

// Rename renames a file or directory. Like rename(2), it replaces an empty directory at the new path.
func (u User) Rename(from, to string) error {
	if err := u.rename(from, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

func (u User) rename(from, to string) error {
	source, rootOnly, err := u.openParent(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, targetRootOnly, err := u.openParent(to)
	if err != nil {
		return err
	}
	defer target.Close()
	move := func() error {
		return unix.Renameat(int(source.Fd()), filepath.Base(from), int(target.Fd()), filepath.Base(to))
	}
	if !rootOnly && !targetRootOnly {
		return u.Do(move)
	}
	// Root privileges are needed if root owns one of the two directories. The user must then own the other directory,
	// so that root never moves anything that the user could not move.
	if err := errors.Join(u.checkOwns(source, rootOnly), u.checkOwns(target, targetRootOnly)); err != nil {
		return err
	}
	return move()
}

func (u User) checkOwns(dir *os.File, rootOnly bool) error {
	if rootOnly {
		return nil
	}
	info, err := dir.Stat()
	if err != nil {
		return err
	}
	if !u.isOwner(info) {
		return fmt.Errorf("%s does not belong to system user %s", dir.Name(), u.Name)
	}
	return nil
}

// openParent opens the parent directory of path, and reports whether only root can modify it. rootOnly is also true if
// ramd runs as the user, because there are no privileges to drop then.
func (u User) openParent(path string) (dir *os.File, rootOnly bool, err error) {
	parent := filepath.Dir(path)
	if !u.Other {
		dir, err = os.Open(parent)
		return dir, true, err
	}
	if real, ok := u.resolveProtected(parent); ok && !u.neverRoot {
		dir, err = os.Open(real)
		return dir, true, err
	}
	err = u.Do(func() (err error) {
		dir, err = os.Open(parent)
		return err
	})
	return dir, false, err
}
