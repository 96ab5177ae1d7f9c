package faults

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// namespace is an anonymous network namespace. It is destroyed once close has been called and its last process has
// exited.
type namespace struct {
	file *os.File
	// id is the target of /proc/PID/ns/net for processes in the namespace.
	id string
}

// newNamespace creates a namespace that contains only the loopback device.
func newNamespace() (*namespace, error) {
	var n *namespace
	err := inNamespace(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() error {
		file, err := os.Open("/proc/thread-self/ns/net")
		if err != nil {
			return err
		}
		id, err := os.Readlink("/proc/thread-self/ns/net")
		if err != nil {
			file.Close()
			return err
		}
		n = &namespace{file, id}
		return bringUp("lo")
	})
	if err != nil {
		return nil, fmt.Errorf("create a network namespace: %w", err)
	}
	return n, nil
}

// do calls f on a thread inside the namespace. Sockets and processes that f creates belong to the namespace; goroutines
// do not.
func (n *namespace) do(f func() error) error {
	return inNamespace(func() error { return unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET) }, f)
}

func (n *namespace) close() { n.file.Close() }

// inNamespace moves the current thread into another namespace, calls f, and moves it back.
func inNamespace(enter, f func() error) error {
	runtime.LockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer original.Close()
	if err := enter(); err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer func() {
		// A thread that cannot move back stays locked, so that no other goroutine runs on it.
		if unix.Setns(int(original.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
	}()
	return f()
}
