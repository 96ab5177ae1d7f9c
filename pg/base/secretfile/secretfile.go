// Package secretfile reads and creates key files.
package secretfile

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// Create writes text to a new file that only its owner can read. It never overwrites a file, which may be the only copy
// of a key; in that case the error wraps fs.ErrExist.
func Create(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(writeAndSync(f, text), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

func writeAndSync(f *os.File, text string) error {
	if _, err := f.WriteString(text); err != nil {
		return err
	}
	return f.Sync()
}

const maxSize = 1 << 20

// Read reads a regular file of at most 1 MB. It returns an error if the group or others have any permission on the
// file, and an error that wraps fs.ErrNotExist if the file does not exist. The caller should add the path to the error.
func Read(path string) ([]byte, error) { return read(path, 0o077) }

// ReadShared is like Read for a file that other users may read, such as a certificate.
func ReadShared(path string) ([]byte, error) { return read(path, 0) }

func read(path string, forbidden os.FileMode) ([]byte, error) {
	// With O_NONBLOCK, opening a named pipe cannot block this process.
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	switch {
	case !info.Mode().IsRegular():
		return nil, errors.New("it is not a regular file")
	case info.Mode().Perm()&forbidden != 0:
		return nil, fmt.Errorf("other users can read it (mode %04o); run: chmod 0600 %s", info.Mode().Perm(), path)
	case info.Size() > maxSize:
		return nil, errors.New("it is too large for a key file")
	}
	text := make([]byte, info.Size())
	n, err := f.ReadAt(text, 0)
	if n < len(text) {
		return nil, err
	}
	return text, nil
}
