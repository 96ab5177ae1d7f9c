package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Host is a test machine: a network namespace with an address, and all processes in it. It is safe for concurrent use.
type Host struct {
	Name string
	Addr netip.Addr

	space *namespace
	tun   *os.File
	// prelude are shell commands that precede each command, in a mount namespace of its own; see Bind.
	prelude string
	// volume is nil unless the host is busy; see MountVolumes.
	volume *volume
}

// NewHost creates a host attached to n. It returns an error if the namespace or its TUN device cannot be created.
func NewHost(n *Net, name string, addr netip.Addr) (*Host, error) {
	space, err := newNamespace()
	if err != nil {
		return nil, err
	}
	h := &Host{Name: name, Addr: addr, space: space}
	err = space.do(func() error {
		h.tun, err = openTUN(addr, n.bridged)
		return err
	})
	if err != nil {
		space.close()
		return nil, fmt.Errorf("connect host %s: %w", name, err)
	}
	n.attach(name, addr, h.tun)
	return h, nil
}

// Close kills all processes on the host and releases its namespace and its volume. It returns an error if a
// process or a limit of the volume remains.
func (h *Host) Close() error {
	err := h.KillAll()
	h.tun.Close()
	h.space.close()
	if h.volume != nil {
		err = errors.Join(err, h.volume.close())
	}
	return err
}

// Start starts a command on the host. It returns an error if the namespace cannot be entered or the command cannot
// start.
func (h *Host) Start(cmd *exec.Cmd) error {
	if h.prelude != "" {
		cmd.Args = append([]string{"sh", "-ec", h.prelude + `exec "$@"`, "sh", cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
		cmd.SysProcAttr = cmp.Or(cmd.SysProcAttr, &syscall.SysProcAttr{})
		cmd.SysProcAttr.Unshareflags |= unix.CLONE_NEWNS
	}
	if h.volume != nil {
		h.volume.throttle.include(cmd)
	}
	return h.space.do(cmd.Start)
}

// Bind makes the directory source appear at target, for the processes of this host only. If source is missing when a
// process starts, it is created with the owner of target. Bind must be called before the first process starts.
func (h *Host) Bind(source, target string) {
	h.prelude += fmt.Sprintf("mkdir -p %q; chown --reference %q %[1]q; mount --bind %[1]q %[2]q\n", source, target)
}

// Dial connects from the host. addr must be numeric, because names are resolved outside the namespace.
func (h *Host) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var conn net.Conn
	err := h.space.do(func() error {
		var err error
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen listens on a TCP address of the host.
func (h *Host) Listen(addr string) (listener net.Listener, err error) {
	err = h.space.do(func() (err error) {
		listener, err = net.Listen("tcp", addr)
		return err
	})
	return listener, err
}

// PIDs returns the live processes on the host, excluding zombies and the test process.
func (h *Host) PIDs() []int { return pidsIn(map[string]bool{h.space.id: true}) }

// pidsIn returns the processes in the namespaces with the given IDs.
func pidsIn(spaces map[string]bool) []int {
	links, _ := filepath.Glob("/proc/[0-9]*/ns/net")
	var pids []int
	for _, link := range links {
		id, err := os.Readlink(link)
		if err != nil || !spaces[id] {
			continue // exited, or in another namespace
		}
		pid, err := strconv.Atoi(strings.Split(link, "/")[2])
		// Threads of the test, possibly including the main thread, enter namespaces temporarily.
		if err == nil && pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Processes describes the processes of PIDs.
func (h *Host) Processes() []cluster.Process { return describe(h.PIDs()) }

func describe(pids []int) []cluster.Process {
	var all []cluster.Process
	for _, pid := range pids {
		if p, ok := cluster.ReadProcess(pid); ok {
			all = append(all, p)
		}
	}
	return all
}

// signalAll sends a signal to every process on the host.
func (h *Host) signalAll(sig syscall.Signal) {
	for _, pid := range h.PIDs() {
		_ = syscall.Kill(pid, sig)
	}
}

// StopAll freezes every process on the host. The kernel still accepts connections and acknowledges packets for them.
func (h *Host) StopAll() {
	// Repeat to catch processes that were forked in the meantime.
	for range 3 {
		h.signalAll(unix.SIGSTOP)
	}
}

// ContAll resumes every process on the host.
func (h *Host) ContAll() { h.signalAll(unix.SIGCONT) }

// KillAll kills all processes on the host simultaneously, and waits for them to exit. It returns an error if any
// survives for 20 s. The kernel closes their sockets, which notifies the peers; to simulate a power failure, disconnect
// the host first.
func (h *Host) KillAll() error { return killIn(h.PIDs) }

// killIn kills the processes that find returns, and removes their shared memory. It suspends them all first, so that
// none reacts to another's exit.
func killIn(find func() []int) error {
	shared := sharedBy()
	deadline := time.Now().Add(20 * time.Second)
	for time.Now().Before(deadline) {
		pids := find()
		if len(pids) == 0 {
			shared.remove()
			return nil
		}
		for _, pid := range pids {
			shared.add(pid)
		}
		for _, sig := range []syscall.Signal{unix.SIGSTOP, unix.SIGKILL} {
			for _, pid := range pids {
				_ = syscall.Kill(pid, sig)
			}
		}
		time.Sleep(2 * time.Millisecond)
	}
	return errors.New("processes survived SIGKILL")
}

// Signal sends sig to every process on the host whose command line contains text, and returns their number.
func (h *Host) Signal(sig syscall.Signal, text string) int {
	count := 0
	for _, p := range h.Processes() {
		if strings.Contains(p.Command, text) && syscall.Kill(p.PID, sig) == nil {
			count++
		}
	}
	return count
}
