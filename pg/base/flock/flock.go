// Package flock takes advisory locks on open files and directories.
//
// A lock belongs to the open file description. It is released when the last descriptor is closed, including those that
// child processes have inherited. See https://man7.org/linux/man-pages/man2/flock.2.html.
//
// github.com/gofrs/flock does not fit, because it opens a path itself and keeps the descriptor private. The callers
// open their files with the rights of PostgreSQL's user (package sysuser), write to them, or pass them to a child
// process, so that the lock lasts until that has exited.
package flock

import (
	"context"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
)

// ErrLocked is returned if another open file description holds the lock.
var ErrLocked = errors.New("locked by another process")

const pollInterval = 5 * time.Millisecond

// Lock takes an exclusive lock on f, waiting up to timeout for it to be released; zero means one attempt. It returns
// ErrLocked if the timeout expires, or the error of the system call, for example if the file system does not support
// locks.
func Lock(f *os.File, timeout time.Duration) error {
	var err error
	clock.PollFor(context.Background(), timeout, pollInterval, func() bool {
		err = try(f, unix.LOCK_EX)
		return !errors.Is(err, ErrLocked)
	})
	return err
}

// Held reports whether the file at path is locked exclusively. It is false if the file cannot be opened.
func Held(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(try(f, unix.LOCK_SH), ErrLocked)
}

// try makes one attempt to take the lock without waiting. It repeats the system call only if a signal interrupts it.
func try(f *os.File, mode int) error {
	for {
		switch err := unix.Flock(int(f.Fd()), mode|unix.LOCK_NB); err {
		case unix.EINTR:
		case unix.EWOULDBLOCK:
			return ErrLocked
		default:
			return err
		}
	}
}
