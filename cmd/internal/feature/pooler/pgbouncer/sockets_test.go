package pgbouncer

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest"
)

// needFilters skips a test where this process may not filter the packets of its TCP sockets.
func needFilters(t *testing.T) {
	t.Helper()
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(socket)
	if err := ignoreRefusals(socket); errors.Is(err, unix.EPERM) {
		if os.Geteuid() == 0 {
			t.Fatal("root lacks the capability NET_ADMIN: add it, for example with docker run --cap-add NET_ADMIN")
		}
		t.Skip("this needs the capability NET_ADMIN")
	}
}

func TestChildWaitsForClosedPort(t *testing.T) {
	needFilters(t)
	port := strconv.Itoa(pgtest.FreePort(t))
	connected := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: nothing else may run in this thread
		intercepted, err := interceptSockets(zerolog.New(t.Output()))
		if err != nil {
			connected <- err
			return
		}
		defer intercepted.close()
		go intercepted.serve()
		connected <- exec.Command("bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/"+port).Run()
	}()
	select {
	case err := <-connected:
		t.Fatalf("the child does not wait: %v", err)
	case <-time.After(500 * time.Millisecond):
	}
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if err := <-connected; err != nil {
		t.Errorf("the child does not connect once the port is open: %v", err)
	}
}

// Without RECONNECT, PgBouncer would reconnect only after several seconds.
func TestPgBouncerReconnectsWhenServerReturns(t *testing.T) {
	h := newHost(t)
	p := h.newTestProcess(t, nil)
	runFakeBouncer(t, p)
	c := listenAsPgBouncer(t, p.settings.Config)
	c.unblock()
	h.server.MustStop(t)
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel) // before the process closes
	// This listener shows when the supervisor has found the server unavailable.
	unavailable, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(h.server.Config.Port))
	if err != nil {
		t.Fatal(err)
	}
	defer unavailable.Close()
	var attempts atomic.Int32
	go func() {
		for {
			conn, err := unavailable.Accept()
			if err != nil {
				return
			}
			conn.Close()
			attempts.Add(1)
		}
	}()
	for _, load := range []Load{{}, {Waiting: 1, Connections: 2, loggingIn: 1}, {Waiting: 1, Connections: 1, loggingIn: 1}} {
		p.reconnectWhenAvailable(ctx, load)
	}
	// A login makes up to two connections, with and without TLS.
	pgtest.WaitFor(t, "a second login attempt", func() bool { return attempts.Load() > 2 })
	unavailable.Close()
	if got := c.received(); len(got) > 0 {
		t.Errorf("PgBouncer received %q while the server was down", got)
	}
	h.server.MustStart(t)
	pgtest.WaitFor(t, "PgBouncer logs in again", func() bool { return slices.Equal(c.received(), []string{"RECONNECT"}) })
}
