package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// holdIdleConnections keeps idle connections to a node open, reopening each one when it is closed.
func holdIdleConnections(t *testing.T, n *node, connections int) {
	address := n.Address()
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for range connections {
		clients.Go(func() {
			for ctx.Err() == nil {
				if conn, err := net.Dial("tcp", address); err == nil {
					end := context.AfterFunc(ctx, func() { conn.Close() })
					_, _ = conn.Read(make([]byte, 1))
					end()
					conn.Close()
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	t.Cleanup(func() { stop(); clients.Wait() })
}

func TestIdleUnauthenticatedClientsDoNotPreventAnElection(t *testing.T) {
	c := bootstrappedOn(t, newTCPNetwork(), "a", "b", "c")
	c.propose("one")
	for _, n := range c.nodes {
		n.config.Timeouts.Handshake = time.Hour // how long an unauthenticated client may stay idle
		c.reopen(n)
	}
	c.propose("two")
	for _, n := range c.nodes {
		holdIdleConnections(t, n, 100)
	}
	for _, n := range c.nodes { // a rolling restart
		c.reopen(n)
	}
	c.propose("three")
	c.converge("one", "two", "three")
}

func TestEvictionOfPendingHandshakes(t *testing.T) {
	for _, test := range []struct{ hosts, members, want string }{
		{"x y z", "", "0"},
		{"x y z y", "", "1"},  // the host with the most connections
		{"x y y x", "", "0"},  // the oldest
		{"m x m m", "m", "1"}, // a member's connections are evicted last
		{"m m n", "m n", "0"}, // unless all connections are from members
		{"m x y y x y", "m", "2"},
	} {
		var conns []pendingConn
		for _, host := range strings.Fields(test.hosts) {
			conns = append(conns, pendingConn{host: host})
		}
		if got := fmt.Sprint(connToEvict(conns, strings.Fields(test.members))); got != test.want {
			t.Errorf("%s: %s, want %s", test.hosts, got, test.want)
		}
	}
}

func TestUnauthenticatedClientsDoNotFloodTheLog(t *testing.T) {
	sink := &logSink{}
	r := rejectionLog{logger: zerolog.New(sink), kinds: map[string]string{}}
	untrusted := func(i int) error { return &untrustedInputError{otherCluster, fmt.Sprint("it belongs to cluster ", i)} }
	for i := range 1000 {
		r.failed("from one host", "", untrusted(i))
		r.failed("from one host with errors", "", &net.OpError{Op: "read", Err: errors.New(fmt.Sprint("port ", i))})
	}
	if n := sink.count("rejected"); n != 2 {
		t.Errorf("%d lines for two hosts with one reason each", n)
	}
	for i := range 1000 {
		r.failed(fmt.Sprint("from host ", i), "", io.EOF)
	}
	if n := sink.count("\n"); n > maxRejectionsLogged {
		t.Errorf("%d lines in a minute", n)
	}
}
