// Package systemd reports the status of this process to systemd, and keeps listening sockets in systemd's file
// descriptor store across restarts.
//
// See https://www.freedesktop.org/software/systemd/man/latest/sd_notify.html and
// https://www.freedesktop.org/software/systemd/man/latest/sd_listen_fds.html.
//
// Notifications do not use github.com/coreos/go-systemd. It cannot send a file descriptor, and it reads NOTIFY_SOCKET
// for each message, so that the variable would have to stay in the environment that child processes inherit.
package systemd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/activation"
	"github.com/coreos/go-systemd/v22/daemon"
)

// Service is this process's connection to systemd. It is nil if systemd did not start the process or the unit lacks
// Type=notify; a nil Service is valid and sends no notifications.
type Service struct {
	notify   *net.UnixConn
	watchdog time.Duration // zero if disabled
	// kept are the listening sockets that this service stored in systemd before it was restarted, with their names.
	kept []*os.File
}

// variables are the environment variables that systemd sets for a service. PostgreSQL and other children must not
// inherit them, or they would send notifications on ramd's behalf.
var variables = []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PIDFDID"}

// FromEnvironment returns the service described by the environment, or nil, and unsets the variables. It fails if it
// cannot connect to NOTIFY_SOCKET. It must be called once, before any file is opened or process started.
func FromEnvironment() (*Service, error) {
	defer func() {
		for _, name := range variables {
			_ = os.Unsetenv(name) // it cannot fail on Unix
		}
	}()
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return nil, nil
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return nil, fmt.Errorf("connect to systemd (NOTIFY_SOCKET): %w", err)
	}
	watchdog, _ := daemon.SdWatchdogEnabled(false) // an invalid value disables it
	return &Service{notify: conn, watchdog: watchdog, kept: activation.Files(false)}, nil
}

// Listen returns a listener on addr (host:port). After a restart it reuses the socket stored in systemd, so that no
// connection is refused in between. Otherwise it calls open and stores the new socket under name, which must be unique
// within the service. Listen must not be called concurrently.
func (s *Service) Listen(name, addr string, open func(addr string) (net.Listener, error)) (net.Listener, error) {
	if s == nil {
		return open(addr)
	}
	if l := s.takeKept(name, addr); l != nil {
		return l, nil
	}
	l, err := open(addr)
	if err != nil {
		return nil, err
	}
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return l, nil
	}
	socket, err := tcp.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	// If systemd cannot store the socket, the only effect is that connections are refused during a restart.
	_ = socket.Control(func(fd uintptr) { _ = s.send("FDSTORE=1\nFDNAME="+name, syscall.UnixRights(int(fd))) })
	return l, nil
}

// takeKept returns the stored socket with the given name, or nil if there is none on addr. A socket on another address,
// left from before a spec change, is removed from the store.
func (s *Service) takeKept(name, addr string) net.Listener {
	i := slices.IndexFunc(s.kept, func(f *os.File) bool { return f.Name() == name })
	if i < 0 {
		return nil
	}
	file := s.kept[i]
	s.kept = slices.Delete(s.kept, i, i+1)
	defer file.Close()
	l, err := net.FileListener(file)
	if err == nil {
		if sameAddress(l.Addr(), addr) {
			return l
		}
		_ = l.Close()
	}
	_ = s.send("FDSTOREREMOVE=1\nFDNAME="+name, nil)
	return nil
}

func sameAddress(has net.Addr, wanted string) bool {
	addr, err := net.ResolveTCPAddr("tcp", wanted)
	tcp, ok := has.(*net.TCPAddr)
	return err == nil && ok && tcp.Port == addr.Port && tcp.IP.Equal(addr.IP)
}

// Ready notifies systemd that the service has started, which lets systemctl start return.
func (s *Service) Ready() { s.sendStatus("READY=1") }

// Stopping notifies systemd that the service is shutting down.
func (s *Service) Stopping() { s.sendStatus("STOPPING=1") }

// queryTimeout limits a query of systemd's state.
const queryTimeout = 5 * time.Second

// HostIsStopping reports whether the host is shutting down or rebooting. systemd sends the same signal then as when it
// stops only this service. The result is false if systemd does not respond.
//
// See is-system-running in https://www.freedesktop.org/software/systemd/man/latest/systemctl.html.
func (s *Service) HostIsStopping(ctx context.Context) bool {
	if s == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // it fails in any state but "running"
	return strings.TrimSpace(string(state)) == "stopping"
}

// ExtendTimeout requests that systemd wait at least d from now before it kills a service that is stopping, regardless
// of the unit's TimeoutStopSec.
func (s *Service) ExtendTimeout(d time.Duration) {
	s.sendStatus("EXTEND_TIMEOUT_USEC=" + strconv.FormatInt(d.Microseconds(), 10))
}

// KeepAlive sends keep-alive notifications to systemd's watchdog. Before each one it calls check; if a call blocks for
// WatchdogSec, systemd kills and restarts the process. KeepAlive returns when ctx is done, or immediately if the unit
// has no watchdog.
func (s *Service) KeepAlive(ctx context.Context, check func()) {
	if s == nil || s.watchdog <= 0 {
		return
	}
	tick := time.NewTicker(s.watchdog / 4)
	defer tick.Stop()
	for {
		check()
		s.sendStatus("WATCHDOG=1")
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// sendStatus sends a notification. Errors are ignored, because systemd detects a failed service by itself.
func (s *Service) sendStatus(message string) {
	if s != nil {
		_ = s.send(message, nil)
	}
}

// send calls sendmsg directly, because net.UnixConn cannot pass file descriptors over a connected datagram socket.
func (s *Service) send(message string, rights []byte) error {
	conn, err := s.notify.SyscallConn()
	if err != nil {
		return err
	}
	var sent error
	err = conn.Write(func(fd uintptr) bool {
		sent = syscall.Sendmsg(int(fd), []byte(message), rights, nil, 0)
		return !errors.Is(sent, syscall.EAGAIN)
	})
	return errors.Join(err, sent)
}
