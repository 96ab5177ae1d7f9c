package sysuser

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// TempSuffix marks a file that is being written. Each file has one temporary name, so the next write replaces the
// leftover of a killed process.
const TempSuffix = ".ram-tmp"

// WriteFile replaces a file atomically and durably: after a crash it has either the old content or the new. The file
// belongs to the user and has mode 0600.
func (u User) WriteFile(path string, content []byte) error {
	return u.At(path, func(path string) error {
		temp := path + TempSuffix
		if err := os.Remove(temp); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		f, err := create(temp)
		if err != nil {
			return err
		}
		if err := errors.Join(u.fill(f, content), f.Close()); err != nil {
			return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(temp))
		}
		if err := os.Rename(temp, path); err != nil {
			return errors.Join(err, os.Remove(temp))
		}
		return syncDir(filepath.Dir(path))
	})
}

func create(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NOFOLLOW, 0o600)
}

func (u User) fill(f *os.File, content []byte) error {
	if err := u.chown(f); err != nil {
		return err
	}
	if _, err := f.Write(content); err != nil {
		return err
	}
	return f.Sync()
}

// OpenOrCreate opens a file for writing. A new one gets mode 0600.
func (u User) OpenOrCreate(path string) (*os.File, error) {
	return valueAt(u, path, func(path string) (*os.File, error) {
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	})
}

// CreateFlag creates an empty, world-readable file, unless the path exists.
func (u User) CreateFlag(path string) error {
	return u.At(path, func(path string) error {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|syscall.O_NOFOLLOW, 0o644)
		if errors.Is(err, fs.ErrExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return errors.Join(u.chown(f), f.Close())
	})
}

// CopyFile durably copies a regular file. The copy belongs to the user. It returns an error if the destination exists.
func (u User) CopyFile(from, to string) error {
	in, err := u.OpenRegular(from)
	if err != nil {
		return err
	}
	defer in.Close()
	return u.At(to, func(to string) error {
		out, err := create(to)
		if err != nil {
			return err
		}
		_, err = io.Copy(out, in)
		return errors.Join(err, u.chown(out), out.Sync(), out.Close())
	})
}

// Copy copies a regular file with its mode, or a symbolic link. It replaces the destination.
func (u User) Copy(from, to string) error {
	info, err := u.Lstat(from)
	if err != nil {
		return err
	}
	if info.Mode().Type() == fs.ModeSymlink {
		target, err := u.Readlink(from)
		if err != nil {
			return err
		}
		if err := u.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return u.Symlink(target, to)
	}
	content, exists, err := u.ReadFile(from)
	if err != nil {
		return err
	}
	if !exists {
		return fmt.Errorf("%s %w", from, errNotRegular)
	}
	if err := u.WriteFile(to, content); err != nil {
		return err
	}
	return u.Chmod(to, info.Mode().Perm())
}

// errNotRegular is returned for a directory, device, pipe or symbolic link where a file is expected.
var errNotRegular = errors.New("is not a regular file")

// OpenRegular opens a regular file for reading, and returns an error for any other file type. It does not block on a
// named pipe.
func (u User) OpenRegular(path string) (*os.File, error) {
	f, err := valueAt(u, path, func(path string) (*os.File, error) {
		return os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	})
	// O_NOFOLLOW causes this error for a symbolic link.
	if errors.Is(err, syscall.ELOOP) {
		return nil, fmt.Errorf("%s %w", path, errNotRegular)
	}
	if err != nil {
		return nil, err
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		f.Close()
		return nil, errors.Join(err, fmt.Errorf("%s %w", path, errNotRegular))
	}
	return f, nil
}

// maxFile limits the size of a file for ReadFile. The largest such files are rule lists and timeline histories.
const maxFile = 64 << 20

// ReadFile reads a regular file. If the path is missing or has another type, such as a symbolic link, it returns false
// and no error. It returns an error for a file of more than 64 MB.
func (u User) ReadFile(path string) (content []byte, exists bool, err error) {
	f, err := u.OpenRegular(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errNotRegular) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	defer f.Close()
	content, err = io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return content, false, err
	}
	if len(content) > maxFile {
		return content, false, fmt.Errorf("%s is too large to be read", path)
	}
	return content, true, nil
}

// Lstat describes a file, or a symbolic link itself.
func (u User) Lstat(path string) (fs.FileInfo, error) { return valueAt(u, path, os.Lstat) }

// Remove removes a file or an empty directory.
func (u User) Remove(path string) error { return u.At(path, os.Remove) }

// Owns reports whether path is a directory owned by the user.
func (u User) Owns(path string) bool {
	info, err := u.Lstat(path)
	return err == nil && info.IsDir() && u.isOwner(info)
}

func (u User) isOwner(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Uid == u.UID
}

// RemoveOwnDir removes an empty directory owned by the user, even if its parent is owned by root.
func (u User) RemoveOwnDir(path string) error {
	if !u.Owns(path) {
		u = u.WithoutRoot()
	}
	return u.At(path, syscall.Rmdir)
}

// Readlink returns the target of a symbolic link.
func (u User) Readlink(path string) (string, error) { return valueAt(u, path, os.Readlink) }

// Chmod changes the mode of a file or directory.
func (u User) Chmod(path string, mode fs.FileMode) error {
	return u.At(path, func(path string) error { return os.Chmod(path, mode) })
}

// Symlink creates a symbolic link.
func (u User) Symlink(target, path string) error {
	return u.At(path, func(path string) error { return os.Symlink(target, path) })
}
