package guard

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// A postmaster closes the socket of each client after it has forked the backend.
func TestCopyListenersIgnoresSocketsThatAreClosedMeanwhile(t *testing.T) {
	var churn sync.WaitGroup
	defer churn.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	churn.Go(func() {
		for ctx.Err() == nil {
			if pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err == nil {
				closeAll(pair[:])
			}
		}
	})
	for range 200 {
		sockets, err := copyListeners(os.Getpid())
		closeAll(sockets)
		if errors.Is(err, unix.EBADF) {
			t.Fatal(err)
		}
	}
}

// newTCPServer returns a server that listens on a free port of 127.0.0.1.
func newTCPServer(t *testing.T) (w *testServer, address string) {
	t.Helper()
	port := testenv.FreePort(t)
	w = newTestServer(t, "-c", "listen_addresses=127.0.0.1", "-p", strconv.Itoa(port))
	w.port = port
	return w, "127.0.0.1:" + strconv.Itoa(port)
}
