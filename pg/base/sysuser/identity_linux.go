package sysuser

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Do runs fn with the user's file permissions instead of root's. It changes the file system identity of one thread, so
// fn must not start processes, or goroutines that open files. It returns the error of fn, or an error if the identity
// cannot be changed.
//
// See https://man7.org/linux/man-pages/man2/setfsuid.2.html.
func (u User) Do(fn func() error) error {
	if !u.Other {
		return fn()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	before := identity{gid: os.Getegid(), groups: ownGroups()}
	before.uid, _ = unix.SetfsuidRetUid(-1) // an invalid ID changes nothing and returns the current one
	if before.uid == int(u.UID) {
		return fn() // within another Do
	}
	// Changing the identity clears the thread's parent-death signal.
	deathSignal := 0
	_ = unix.Prctl(unix.PR_GET_PDEATHSIG, uintptr(unsafe.Pointer(&deathSignal)), 0, 0, 0)
	defer func() {
		if err := before.assume(); err != nil {
			panic("return from the identity of another user: " + err.Error()) // continuing would be unsafe
		}
		if deathSignal != 0 {
			_ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(deathSignal), 0, 0, 0)
		}
	}()
	if err := (identity{uid: int(u.UID), gid: int(u.GID), groups: u.Groups}).assume(); err != nil {
		return fmt.Errorf("work on files as system user %s: %w", u.Name, err)
	}
	return fn()
}

// identity holds the credentials that the kernel checks for file access.
type identity struct {
	uid, gid int
	groups   []uint32
}

// assume switches the calling thread to the identity. The other threads of the process keep theirs.
func (i identity) assume() error {
	dumpable := isDumpable()
	if _, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, uintptr(len(i.groups)),
		uintptr(unsafe.Pointer(unsafe.SliceData(i.groups))), 0); errno != 0 {
		return os.NewSyscallError("setgroups", errno)
	}
	// These calls return the previous ID and no error. The privilege for setgroups also covers setfsgid.
	_, _ = unix.SetfsgidRetGid(i.gid)
	_, _ = unix.SetfsuidRetUid(i.uid)
	if uid, _ := unix.SetfsuidRetUid(-1); uid != i.uid {
		return fmt.Errorf("the kernel does not allow user %d", i.uid)
	}
	if dumpable {
		// The kernel has made the process non-dumpable, which hides it in /proc even from root without CAP_SYS_PTRACE.
		// Undo that, because the process still belongs to root.
		_ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0)
	}
	return nil
}

// ownGroups returns the groups of the process, which do not change.
var ownGroups = sync.OnceValue(func() []uint32 {
	var groups []uint32
	ids, _ := unix.Getgroups()
	for _, id := range ids {
		groups = append(groups, uint32(id))
	}
	return groups
})

// isDumpable reports whether the process was dumpable before its first change of identity, as most are.
var isDumpable = sync.OnceValue(func() bool {
	dumpable, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return err == nil && dumpable == 1
})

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
