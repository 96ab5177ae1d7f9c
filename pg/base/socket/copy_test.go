package socket_test

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/socket"
)

// A server closes the sockets of its clients at any time.
func TestCopyIgnoresSocketsThatAreClosedMeanwhile(t *testing.T) {
	var churn sync.WaitGroup
	defer churn.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	churn.Go(func() {
		for ctx.Err() == nil {
			if pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err == nil {
				socket.CloseAll(pair[:])
			}
		}
	})
	for range 200 {
		sockets, err := socket.Copy(os.Getpid(), func(int) bool { return false })
		socket.CloseAll(sockets)
		if errors.Is(err, unix.EBADF) {
			t.Fatal(err)
		}
	}
}
