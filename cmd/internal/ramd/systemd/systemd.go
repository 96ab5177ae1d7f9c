// Package systemd tells systemd how this process is doing, and leaves listening sockets with it while ramd
// restarts. The protocols are those of sd_notify(3) and sd_listen_fds(3).
package systemd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Service is this process as systemd sees it. A nil Service belongs to a process that systemd has not
// started, or whose unit does not have Type=notify: then nobody is told anything.
type Service struct {
	notify   *net.UnixConn
	watchdog time.Duration // zero without one
	kept     []keptSocket
}

// keptSocket is a listening socket that this service left with systemd before it was restarted.
type keptSocket struct {
	name string
	file *os.File
}

// firstSocket is the file descriptor of the first socket that systemd passes on.
const firstSocket = 3

// variables are what systemd tells a service. PostgreSQL and other programs must not get them: they would
// speak for ramd.
var variables = []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PIDFDID"}

// FromEnvironment returns the service that the environment describes, or nil, and removes that description
// from the environment. It must be called once, before any file is opened or program started.
func FromEnvironment() (*Service, error) {
	env := map[string]string{}
	for _, name := range variables {
		env[name] = os.Getenv(name)
		if err := os.Unsetenv(name); err != nil {
			return nil, err
		}
	}
	if env["NOTIFY_SOCKET"] == "" {
		return nil, nil
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: env["NOTIFY_SOCKET"], Net: "unixgram"})
	if err != nil {
		return nil, fmt.Errorf("connect to systemd (NOTIFY_SOCKET): %w", err)
	}
	s := &Service{notify: conn}
	own := strconv.Itoa(os.Getpid())
	if us, err := strconv.ParseInt(env["WATCHDOG_USEC"], 10, 64); err == nil && (env["WATCHDOG_PID"] == "" || env["WATCHDOG_PID"] == own) {
		s.watchdog = time.Duration(us) * time.Microsecond
	}
	if n, err := strconv.Atoi(env["LISTEN_FDS"]); err == nil && env["LISTEN_PID"] == own {
		names := strings.Split(env["LISTEN_FDNAMES"], ":")
		for i := range n {
			syscall.CloseOnExec(firstSocket + i)
			socket := keptSocket{file: os.NewFile(uintptr(firstSocket+i), "socket")}
			if i < len(names) {
				socket.name = names[i]
			}
			s.kept = append(s.kept, socket)
		}
	}
	return s, nil
}

// Listen returns a listener on a host:port. After a restart it is the one that systemd has kept, so that nobody
// was refused in the meantime. Otherwise open makes it, and systemd keeps it from now on. The name tells the
// sockets of a service apart. Listen must not be called concurrently.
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
	// If systemd cannot keep it, clients are refused during a restart; nothing else is lost.
	_ = socket.Control(func(fd uintptr) { _ = s.send("FDSTORE=1\nFDNAME="+name, syscall.UnixRights(int(fd))) })
	return l, nil
}

// takeKept returns the kept socket of a name, or nil if there is none on this address. A socket on another
// address, which the service had before its spec changed, is given up.
func (s *Service) takeKept(name, addr string) net.Listener {
	i := slices.IndexFunc(s.kept, func(k keptSocket) bool { return k.name == name })
	if i < 0 {
		return nil
	}
	file := s.kept[i].file
	s.kept = slices.Delete(s.kept, i, i+1)
	defer file.Close()
	l, err := net.FileListener(file)
	if err == nil && sameAddress(l.Addr(), addr) {
		return l
	}
	if err == nil {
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

// Ready says that the service has started. systemctl start returns then.
func (s *Service) Ready() { s.say("READY=1") }

// Stopping says that the service is about to end.
func (s *Service) Stopping() { s.say("STOPPING=1") }

// KeepAlive has systemd restart the service if it hangs: works is called several times within WatchdogSec, and
// systemd ends the process when works does not return for that long. KeepAlive returns when ctx ends, or at
// once if the unit has no watchdog.
func (s *Service) KeepAlive(ctx context.Context, works func()) {
	if s == nil || s.watchdog <= 0 {
		return
	}
	tick := time.NewTicker(s.watchdog / 4)
	defer tick.Stop()
	for {
		works()
		s.say("WATCHDOG=1")
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// say sends a message. systemd notices by itself when a service is gone, so errors change nothing.
func (s *Service) say(message string) {
	if s != nil {
		_ = s.send(message, nil)
	}
}

// send uses sendmsg itself, because net.UnixConn passes no sockets on over a connection that was dialed.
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
