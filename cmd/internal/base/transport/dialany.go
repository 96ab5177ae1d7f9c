package transport

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// nextAddressDelay is how long DialAny waits for one address before it tries the next one too.
const nextAddressDelay = 50 * time.Millisecond

// DialAny connects to the first address that works, with dial. The others follow one after the other, when an earlier one has
// failed or is slow, so that an address that works costs no further connection. addrs must not be empty.
func DialAny(ctx context.Context, addrs []string, dial func(ctx context.Context, addr string) (net.Conn, error)) (net.Conn, error) {
	if len(addrs) == 1 {
		return dial(ctx, addrs[0])
	}
	type answer struct {
		conn net.Conn
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(addrs))
	var connected atomic.Bool
	try := func(addr string) {
		conn, err := dial(ctx, addr)
		if err == nil && connected.Swap(true) {
			_ = conn.Close() // another address was faster
			return
		}
		answers <- answer{conn, err}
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
		case a := <-answers:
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
