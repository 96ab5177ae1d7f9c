package sysuser

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// AsPeer runs fn, which connects to a Unix socket, so that the server sees the user's credentials (SO_PEERCRED). It
// changes the effective user of one thread, and the restrictions of Do apply to fn.
func (u User) AsPeer(fn func() error) error {
	// Unless Other is set, this process already runs as the user. Otherwise it is root.
	if !u.Other {
		return fn()
	}
	// Do locks the goroutine to its thread, and gives it the user's groups and file permissions. fn must therefore not
	// start processes, or goroutines that open files.
	return u.Do(func() error {
		root := os.Geteuid()
		if err := becomeEffective(int(u.UID)); err != nil {
			return fmt.Errorf("connect as system user %s: %w", u.Name, err)
		}
		defer func() {
			if err := becomeEffective(root); err != nil {
				panic("return from the identity of another user: " + err.Error()) // continuing would be unsafe
			}
		}()
		return fn()
	})
}

// becomeEffective changes the effective user of the calling thread only. The real user is unchanged, so that the thread
// can switch back.
func becomeEffective(uid int) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, unchanged, uintptr(uid), unchanged); errno != 0 {
		return os.NewSyscallError("setresuid", errno)
	}
	return nil
}
