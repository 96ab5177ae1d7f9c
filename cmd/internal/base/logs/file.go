package logs

import (
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
)

// file is a log file that can be reopened. It implements io.Writer.
type file struct {
	path string

	mu     sync.Mutex // guards the fields below
	open   *os.File
	failed bool // the last write failed
}

func openFile(path string) (*file, error) {
	f := &file{path: path}
	return f, f.reopen()
}

func (f *file) reopen() error {
	flags := os.O_CREATE | os.O_APPEND | os.O_WRONLY
	if !isOwnLink(f.path) {
		flags |= syscall.O_NOFOLLOW
	}
	opened, err := os.OpenFile(f.path, flags, 0o640)
	if err != nil {
		return fmt.Errorf("open the log file: %w: create its directory, or name another file with --log-file", err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open != nil {
		_ = f.open.Close()
	}
	f.open = opened
	return nil
}

// isOwnLink reports whether path is a symbolic link owned by root or by ramd's user. Other users may have write access
// to the log directory, as PostgreSQL's user has to /var/log/postgresql, and must not be able to redirect root's
// writes.
func isOwnLink(path string) bool {
	info, err := os.Lstat(path)
	if err != nil || info.Mode()&fs.ModeSymlink == 0 {
		return false
	}
	link, ok := info.Sys().(*syscall.Stat_t)
	return ok && (link.Uid == 0 || int(link.Uid) == os.Geteuid())
}

// Write writes one line. If several writes in a row fail, it returns only the first error: zerolog prints each error to
// standard error, and the line itself has already been written there.
func (f *file) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, err := f.open.Write(line)
	failedBefore := f.failed
	f.failed = err != nil
	if failedBefore {
		err = nil
	}
	return len(line), err
}
