package program

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
)

const (
	// lowNice leaves a process about a tenth of a processor that another needs. The lowest priority would leave it
	// almost nothing, and a verification that never ends would keep retention from running.
	lowNice = 10
	// lowIOPriority is the last level of the class "best effort". A busy disk can starve the class "idle".
	//
	// See https://man7.org/linux/man-pages/man2/ioprio_set.2.html.
	lowIOPriority = 2<<13 | 7
	ioprioProcess = 1 // IOPRIO_WHO_PROCESS

	// priorityInterval is how often the children of a process are searched. Without CAP_SYS_ADMIN, the kernel permits
	// only one change of an autogroup in that time.
	priorityInterval = 100 * time.Millisecond
)

// keepPriorityLow lowers the priority of a process and its children until ctx is done. It ignores errors, because a
// process may have exited, and the work is correct at any priority.
//
// Children inherit the priority. However, each process of PostgreSQL begins a session, and a kernel with autogroups
// divides the processors equally among sessions, regardless of the nice values within them.
//
// See https://man7.org/linux/man-pages/man7/sched.7.html.
func keepPriorityLow(ctx context.Context, pid int) {
	lowerPriority(pid)
	done := map[int]bool{}
	for clock.Sleep(ctx, priorityInterval) {
		current := map[int]bool{}
		for _, child := range childrenOf(pid) {
			if !done[child] {
				lowerPriority(child) // it may have been started before its parent had the priority
			}
			current[child] = done[child] || lowerAutogroup(child)
		}
		done = current
	}
}

func lowerPriority(pid int) {
	// The system call returns 20 minus the nice value. A priority that is even lower stays.
	if inverse, err := unix.Getpriority(unix.PRIO_PROCESS, pid); err == nil && 20-inverse < lowNice {
		_ = unix.Setpriority(unix.PRIO_PROCESS, pid, lowNice)
	}
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ioprioProcess, uintptr(pid), lowIOPriority)
}

// lowerAutogroup lowers the priority of the session that a process leads, and reports whether it has done so.
func lowerAutogroup(pid int) bool {
	// Until it calls setsid, the process shares the autogroup of ramd, whose heartbeats must not be delayed.
	if session, err := unix.Getsid(pid); err != nil || session != pid {
		return false
	}
	return os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), []byte(strconv.Itoa(lowNice)), 0) == nil
}

// childrenOf returns the children of a single-threaded process, or nil if the kernel does not list them.
func childrenOf(pid int) (children []int) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	for field := range strings.FieldsSeq(string(text)) {
		if child, err := strconv.Atoi(field); err == nil {
			children = append(children, child)
		}
	}
	return children
}
