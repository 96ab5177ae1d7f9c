package systemd

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

// manager is systemd's end of the notification socket.
func manager(t *testing.T) *net.UnixConn {
	t.Helper()
	path := filepath.Join(t.TempDir(), "notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	return conn
}

// next returns the next message and the socket that came with it, if any.
func next(t *testing.T, conn *net.UnixConn) (string, *os.File) {
	t.Helper()
	text, rights := make([]byte, 1000), make([]byte, 100)
	if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	n, oob, _, _, err := conn.ReadMsgUnix(text, rights)
	if err != nil {
		t.Fatal(err)
	}
	if oob == 0 {
		return string(text[:n]), nil
	}
	messages, err := syscall.ParseSocketControlMessage(rights[:oob])
	if err != nil {
		t.Fatal(err)
	}
	fds, err := syscall.ParseUnixRights(&messages[0])
	if err != nil {
		t.Fatal(err)
	}
	return string(text[:n]), os.NewFile(uintptr(fds[0]), "kept")
}

func TestNoNotificationsWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	s, err := FromEnvironment()
	if s != nil || err != nil {
		t.Fatalf("FromEnvironment = %v, %v; want nil, nil", s, err)
	}
	s.Ready()
	s.KeepAlive(t.Context(), func() { t.Error("there is no watchdog") })
	l, err := s.Listen("api", "127.0.0.1:0", listen)
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}

func TestSystemdIsNotified(t *testing.T) {
	conn := manager(t)
	t.Setenv("WATCHDOG_USEC", "40000")
	t.Setenv("WATCHDOG_PID", strconv.Itoa(os.Getpid()))
	s, err := FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	if left := os.Getenv("NOTIFY_SOCKET") + os.Getenv("WATCHDOG_USEC"); left != "" {
		t.Errorf("PostgreSQL would get %q", left)
	}
	s.Ready()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); s.KeepAlive(ctx, func() {}) }()
	var got []string
	for range 3 {
		text, _ := next(t, conn)
		got = append(got, text)
	}
	cancel()
	<-done
	if diff := cmp.Diff([]string{"READY=1", "WATCHDOG=1", "WATCHDOG=1"}, got); diff != "" {
		t.Error(diff)
	}
}

// The test binary runs itself as the restarted service. The service receives the socket stored in systemd, and serves a
// client that connected while no service was running.
func TestSocketSurvivesARestart(t *testing.T) {
	if addr := os.Getenv("TEST_SERVE"); addr != "" {
		os.Setenv("LISTEN_PID", strconv.Itoa(os.Getpid()))
		s, err := FromEnvironment()
		if err != nil {
			t.Fatal(err)
		}
		l, err := s.Listen("api", addr, func(string) (net.Listener, error) { return nil, fmt.Errorf("the kept socket is not used") })
		if err != nil {
			t.Fatal(err)
		}
		client, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(client, "hello")
		client.Close()
		return
	}
	conn := manager(t)
	path := os.Getenv("NOTIFY_SOCKET")
	s, err := FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	l, err := s.Listen("api", "127.0.0.1:0", listen)
	if err != nil {
		t.Fatal(err)
	}
	text, kept := next(t, conn)
	if text != "FDSTORE=1\nFDNAME=api" || kept == nil {
		t.Fatalf("got %q with socket %v, want FDSTORE with a socket", text, kept)
	}
	defer kept.Close()
	accepted := make(chan error, 1)
	go func() { _, err := l.Accept(); accepted <- err }()
	addr := l.Addr().String()
	l.Close()
	if err := <-accepted; err == nil {
		t.Error("accepted a connection after the listener was closed")
	}
	client, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatalf("the connection failed during the restart: %v", err)
	}
	defer client.Close()
	restarted := exec.Command(os.Args[0], "-test.run", "^TestSocketSurvivesARestart$")
	restarted.Env = append(os.Environ(), "TEST_SERVE="+addr, "NOTIFY_SOCKET="+path, "LISTEN_FDS=1", "LISTEN_FDNAMES=api")
	restarted.ExtraFiles = []*os.File{kept}
	if out, err := restarted.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	resp := make([]byte, 10)
	n, err := client.Read(resp)
	if err != nil || strings.TrimSpace(string(resp[:n])) != "hello" {
		t.Errorf("got %q, %v; want hello", resp[:n], err)
	}
}
