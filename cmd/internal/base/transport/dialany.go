package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// nextAddressDelay is how long DialAny waits for one address before it also tries the next.
const nextAddressDelay = 50 * time.Millisecond

// DialAny returns the first connection that dial establishes to one of addrs, which must not be empty. An address is
// tried only after an earlier attempt has failed or been slow, so a working first address costs no extra connection. If
// all attempts fail, the error wraps each of their errors.
func DialAny(ctx context.Context, addrs []string, dial func(ctx context.Context, addr string) (net.Conn, error)) (net.Conn, error) {
	if len(addrs) == 1 {
		return dial(ctx, addrs[0])
	}
	type response struct {
		conn net.Conn
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan response, len(addrs))
	var connected atomic.Bool
	try := func(addr string) {
		conn, err := dial(ctx, addr)
		if err == nil && connected.Swap(true) {
			_ = conn.Close() // another address was faster
			return
		}
		results <- response{conn, err}
	}
	var failed error
	for tried, failures := 0, 0; failures < len(addrs); {
		var next <-chan time.Time
		if tried < len(addrs) {
			go try(addrs[tried])
			tried++
			next = time.After(nextAddressDelay)
		}
		select {
		case a := <-results:
			if a.err == nil {
				return a.conn, nil
			}
			if failures++; failures == 1 {
				failed = a.err
			} else {
				failed = fmt.Errorf("%w; %w", failed, a.err)
			}
		case <-next:
		}
	}
	return nil, failed
}

// redialInterval is the time between two attempts of DialRepeatedly.
const redialInterval = 50 * time.Millisecond

// DialRepeatedly is like Dial, but starts further attempts until one succeeds, the host refuses the connection, or ctx
// is done. It thus connects as soon as a stall of the network ends, whereas TCP repeats its request only after a second.
func DialRepeatedly(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	established := make(chan net.Conn)
	attempt := func() {
		conn, err := Dial(ctx, addr)
		if errors.Is(err, syscall.ECONNREFUSED) {
			cancel(err)
		}
		if err != nil {
			return
		}
		select {
		case established <- conn:
		case <-ctx.Done():
			_ = conn.Close() // another attempt was faster
		}
	}
	for {
		go attempt()
		select {
		case conn := <-established:
			return conn, nil
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(redialInterval):
		}
	}
}
