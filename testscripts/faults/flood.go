package faults

import (
	"context"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// floodHostName is the name of the flooding host, which no node may have.
const floodHostName = "flood"

// The number of flooding connections to each port of each node. PostgreSQL gets fewer, because it allows only a few
// hundred sessions and has its own timeout for idle connections. More or faster connections would only load Net.
const (
	floodConnsPerRamdPort = 60
	floodConnsPerPostgres = 10
)

// StartFlood floods all nodes from a separate host with unauthenticated connections that send nothing, send very
// slowly, or send too much. The flood lasts until stop is called.
func (c *Cluster) StartFlood() (stop func()) {
	c.T().Helper()
	return c.startFlood(map[string]int{
		"7400": floodConnsPerRamdPort, "8080": floodConnsPerRamdPort,
		"9090": floodConnsPerRamdPort, "5432": floodConnsPerPostgres,
	}, behaviors)
}

// startFlood is like StartFlood, with the given behaviors and number of connections per port.
func (c *Cluster) startFlood(counts map[string]int, behaviors []behavior) (stop func()) {
	c.T().Helper()
	host, err := NewHost(c.Net, floodHostName, netip.AddrFrom4([4]byte{10, 77, 1, 199}))
	c.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	var connections sync.WaitGroup
	var opened atomic.Int64
	for _, node := range c.names {
		for port, count := range counts {
			addr := net.JoinHostPort(c.Host(node), port)
			for i := range count {
				connections.Go(func() { flood(ctx, host, addr, behaviors[i%len(behaviors)], prefixes[port], &opened) })
			}
		}
	}
	stop = sync.OnceFunc(func() {
		cancel()
		connections.Wait()
		_ = host.Close()
		c.T().Logf("the flood opened %d connections", opened.Load())
	})
	c.T().Cleanup(stop)
	c.Until("the flood has begun", func() bool { return opened.Load() >= floodConnsPerRamdPort })
	return stop
}

// prefixes contains the first bytes of a valid request for each port.
var prefixes = map[string]string{
	"7400": "ram-raft\x01\x04test", "8080": joinRequest, "9090": "GET /metrics HTTP/1.1\r\nX: ",
	"5432": "\x00\x00\x20\x00\x00\x03\x00\x00user\x00",
}

const joinRequest = "POST /internal/v1/join HTTP/1.1\r\nHost: a\r\nContent-Length: 16000000\r\n\r\n{\"node\":\""

// flood keeps one connection open to addr, reconnecting whenever it is closed.
func flood(ctx context.Context, from *Host, addr string, behave behavior, prefix string, opened *atomic.Int64) {
	for ctx.Err() == nil {
		dial, cancel := context.WithTimeout(ctx, 2*time.Second)
		conn, err := from.Dial(dial, "tcp", addr)
		cancel()
		if err == nil {
			opened.Add(1)
			closed := context.AfterFunc(ctx, func() { _ = conn.Close() })
			behave(ctx, conn, prefix)
			closed()
			_ = conn.Close()
		}
		clock.Sleep(ctx, time.Second)
	}
}

// A behavior uses a flooding connection until it is closed.
type behavior func(ctx context.Context, conn net.Conn, prefix string)

func sendNothing(_ context.Context, conn net.Conn, _ string) { _, _ = io.Copy(io.Discard, conn) }

var behaviors = []behavior{
	sendNothing,
	func(ctx context.Context, conn net.Conn, prefix string) {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := conn.Write([]byte{(prefix + strings.Repeat("x", 1000))[i%(len(prefix)+1000)]}); err != nil {
				return
			}
			clock.Sleep(ctx, 300*time.Millisecond)
		}
	},
	func(ctx context.Context, conn net.Conn, prefix string) {
		if _, err := io.WriteString(conn, prefix); err != nil {
			return
		}
		for chunk := strings.Repeat("<", 8<<10); ctx.Err() == nil; clock.Sleep(ctx, 500*time.Millisecond) {
			if _, err := io.WriteString(conn, chunk); err != nil {
				return
			}
		}
	},
}
