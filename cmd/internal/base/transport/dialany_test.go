package transport

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestTheFirstAddressThatWorksIsUsed(t *testing.T) {
	rejected := errors.New("connection refused")
	for _, c := range []struct {
		rule string
		// takes is the response time of each address. A negative value means that the connection is refused.
		takes     map[string]time.Duration
		want      string
		tried     int
		within    time.Duration
		wantError string
	}{
		{"only the first address is tried if it works", map[string]time.Duration{"old": time.Millisecond, "new": 0}, "old", 1, time.Millisecond, ""},
		{"a refusal starts the next attempt immediately", map[string]time.Duration{"old": -1, "new": time.Millisecond}, "new", 2, time.Millisecond, ""},
		{"a silent address starts a concurrent attempt", map[string]time.Duration{"old": time.Hour, "new": time.Millisecond}, "new", 2, nextAddressDelay + time.Millisecond, ""},
		{"a slow address is used if the next one refuses", map[string]time.Duration{"old": time.Second, "new": -1}, "old", 2, time.Second, ""},
		{"the faster of two addresses is used", map[string]time.Duration{"old": time.Second, "new": time.Second - nextAddressDelay - 1}, "new", 2, time.Second, ""},
		{"all addresses refuse", map[string]time.Duration{"old": -1, "new": -1}, "", 2, 0, "old: connection refused; new: connection refused"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex // guards tried and open
				var tried []string
				open := map[string]net.Conn{}
				begun := time.Now()
				conn, err := DialAny(t.Context(), []string{"old", "new"}, func(_ context.Context, addr string) (net.Conn, error) {
					mu.Lock()
					tried = append(tried, addr)
					mu.Unlock()
					if c.takes[addr] < 0 {
						return nil, &net.OpError{Op: addr, Err: rejected}
					}
					time.Sleep(min(c.takes[addr], time.Minute)) // a dial may succeed even after ctx is done
					near, far := net.Pipe()
					mu.Lock()
					defer mu.Unlock()
					open[addr] = far
					return near, nil
				})
				took := time.Since(begun)
				time.Sleep(time.Hour) // let the slow attempts finish
				mu.Lock()
				defer mu.Unlock()
				if took > c.within || !slices.Equal(tried, []string{"old", "new"}[:c.tried]) {
					t.Errorf("tried %q, and was done after %s", tried, took)
				}
				if c.wantError != "" {
					if err == nil || err.Error() != c.wantError || !errors.Is(err, rejected) {
						t.Errorf("got %v", err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				for addr, far := range open {
					_ = far.SetReadDeadline(time.Now().Add(time.Second))
					if _, err := far.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) != (addr == c.want) {
						t.Errorf("the connection to %s: %v", addr, err)
					}
				}
				_ = conn.Close()
			})
		})
	}
}
