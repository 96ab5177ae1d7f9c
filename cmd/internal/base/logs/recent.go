package logs

import (
	"bytes"
	"os"
	"syscall"
	"time"
)

const (
	// maxRecentSize is the size in bytes at which the file of KeepRecent is rotated.
	maxRecentSize = 4 << 20
	// recentQueueLength is the number of lines that may wait for the disk.
	recentQueueLength = 1024
	// recentFlushTimeout limits the wait for those lines when ramd stops.
	recentFlushTimeout = 200 * time.Millisecond
)

// lineQueue is an io.Writer that drops lines instead of blocking, so that a hung disk cannot stop ramd.
type lineQueue chan []byte

// Write implements io.Writer.
func (q lineQueue) Write(line []byte) (int, error) {
	select {
	case q <- bytes.Clone(line):
	default:
	}
	return len(line), nil
}

// KeepRecent copies the log to a file as JSON, until stop is called. ramd cannot read its standard error, and serves its
// log from this copy. A full file is renamed to path + ".1". Lines that cannot be written are dropped.
func (l *Log) KeepRecent(path string) (stop func()) {
	stopping := make(chan struct{})
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case line := <-l.recent:
				AppendRotating(path, line, maxRecentSize)
			case <-stopping:
				if len(l.recent) == 0 {
					return
				}
			}
		}
	}()
	return func() {
		close(stopping)
		select {
		case <-stopped:
		case <-time.After(recentFlushTimeout):
		}
	}
}

// AppendRotating appends lines to a file, which it first renames to path + ".1" if it would exceed maxSize bytes. It
// ignores errors, because logging them would produce more lines.
func AppendRotating(path string, lines []byte, maxSize int64) {
	if info, err := os.Lstat(path); err == nil && info.Size()+int64(len(lines)) > maxSize {
		_ = os.Rename(path, path+".1")
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	_, _ = f.Write(lines)
}
