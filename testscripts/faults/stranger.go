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
)

// strangerName is a host that no node is called.
const strangerName = "stranger"

// Connections that a stranger keeps to each port of each node. PostgreSQL has room for some hundred sessions, and its
// own time limit for those that say nothing. More, or faster ones, would only keep the switch of the test busy.
const (
	strangersAtRamd     = 60
	strangersAtPostgres = 10
)

// StartStranger begins to disturb all nodes from a host of its own, without knowing any secret: with connections that
// say nothing, that say something very slowly, and that say too much. It returns the function that ends it.
func (c *Cluster) StartStranger() (stop func()) {
	c.T().Helper()
	return c.startStranger(map[string]int{"7400": strangersAtRamd, "8080": strangersAtRamd, "9090": strangersAtRamd, "5432": strangersAtPostgres}, manners)
}

// startStranger is StartStranger with so many connections to each port of each node, which have these manners.
func (c *Cluster) startStranger(counts map[string]int, manners []manner) (stop func()) {
	c.T().Helper()
	host, err := NewHost(c.Net, strangerName, netip.AddrFrom4([4]byte{10, 77, 1, 200}))
	c.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	var connections sync.WaitGroup
	var made atomic.Int64
	for _, node := range c.names {
		for port, count := range counts {
			addr := net.JoinHostPort(c.Host(node), port)
			for i := range count {
				connections.Go(func() { disturb(ctx, host, addr, manners[i%len(manners)], beginnings[port], &made) })
			}
		}
	}
	stop = sync.OnceFunc(func() {
		cancel()
		connections.Wait()
		_ = host.Close()
		c.T().Logf("a stranger has made %d connections", made.Load())
	})
	c.T().Cleanup(stop)
	c.until("the stranger is connected", func() bool { return made.Load() >= strangersAtRamd })
	return stop
}

// beginnings are the first bytes of what each port expects.
var beginnings = map[string]string{
	"7400": "ram-raft\x01\x04test", "8080": joinRequest, "9090": "GET /metrics HTTP/1.1\r\nX: ", "5432": "\x00\x00\x20\x00\x00\x03\x00\x00user\x00",
}

const joinRequest = "POST /internal/v1/join HTTP/1.1\r\nHost: a\r\nContent-Length: 16000000\r\n\r\n{\"node\":\""

// disturb keeps one connection to an address, and opens another when that one was closed.
func disturb(ctx context.Context, from *Host, addr string, behave manner, begin string, made *atomic.Int64) {
	for ctx.Err() == nil {
		dial, cancel := context.WithTimeout(ctx, 2*time.Second)
		conn, err := from.Dial(dial, "tcp", addr)
		cancel()
		if err == nil {
			made.Add(1)
			closed := context.AfterFunc(ctx, func() { _ = conn.Close() })
			behave(ctx, conn, begin)
			closed()
			_ = conn.Close()
		}
		sleep(ctx, time.Second)
	}
}

// manner is what a stranger does with a connection until it is closed.
type manner func(ctx context.Context, conn net.Conn, begin string)

func saysNothing(_ context.Context, conn net.Conn, _ string) { _, _ = io.Copy(io.Discard, conn) }

var manners = []manner{
	saysNothing,
	func(ctx context.Context, conn net.Conn, begin string) {
		for i := 0; ctx.Err() == nil; i++ {
			if _, err := conn.Write([]byte{(begin + strings.Repeat("x", 1000))[i%(len(begin)+1000)]}); err != nil {
				return
			}
			sleep(ctx, 300*time.Millisecond)
		}
	},
	func(ctx context.Context, conn net.Conn, begin string) {
		if _, err := io.WriteString(conn, begin); err != nil {
			return
		}
		for much := strings.Repeat("<", 8<<10); ctx.Err() == nil; sleep(ctx, 500*time.Millisecond) {
			if _, err := io.WriteString(conn, much); err != nil {
				return
			}
		}
	},
}
