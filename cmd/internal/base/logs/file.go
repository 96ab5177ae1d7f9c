package logs

import (
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
)

// file is a log file that can be opened anew. It implements io.Writer.
type file struct {
	path string

	mu     sync.Mutex // guards the fields below
	open   *os.File
	failed bool // the latest line could not be written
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

// isOwnLink reports whether a path is a symbolic link that root or ramd's own user has made. Others may write to the directory of
// the log, such as PostgreSQL's user to /var/log/postgresql, and must not choose which file root writes to.
func isOwnLink(path string) bool {
	info, err := os.Lstat(path)
	if err != nil || info.Mode()&fs.ModeSymlink == 0 {
		return false
	}
	link, ok := info.Sys().(*syscall.Stat_t)
	return ok && (link.Uid == 0 || int(link.Uid) == os.Geteuid())
}

// Write writes a line. Only the first of several errors is returned, because zerolog writes each to standard error, which
// has the line too.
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
