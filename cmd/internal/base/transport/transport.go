// Package transport provides the connections between ram's processes: all listeners, dialers, HTTP transports and URL
// schemes. It is the only place that adds encryption. Packages outside cmd/internal receive a listener or dialer as an
// argument. A test (testscripts/architecture/layering_network_test.go) lists the few connections made elsewhere, such
// as those to PostgreSQL and object stores.
package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"
)

// DialTimeout limits the time to establish a connection. It is short because callers have other addresses to try.
const DialTimeout = 2 * time.Second

// Listen opens a TCP listener on addr (host:port), which the caller must close. The error wraps syscall.EADDRINUSE if
// the port is in use, and syscall.EADDRNOTAVAIL if the address is not local.
func Listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%s is in use by another process (%w): stop that process, or choose another port",
			addr, syscall.EADDRINUSE)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return nil, fmt.Errorf("%s is not an address of this host (%w): check the node's host in the spec", addr, syscall.EADDRNOTAVAIL)
	case err != nil:
		return nil, fmt.Errorf("listen: %w", err)
	}
	return l, nil
}

// Dial connects to a host:port within DialTimeout. The caller closes the connection.
func Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Timeout: DialTimeout, KeepAlive: 5 * time.Second}
	return d.DialContext(ctx, "tcp", addr)
}

// DialPostgres is Dial for a PostgreSQL server. It never adds TLS, because PostgreSQL negotiates encryption within its
// own protocol.
func DialPostgres(ctx context.Context, addr string) (net.Conn, error) { return Dial(ctx, addr) }

// New returns an HTTP transport that connects with Dial and uses no proxy. It keeps connections open between requests;
// the caller must call CloseIdleConnections when done.
func New() *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return Dial(ctx, addr)
		},
		MaxIdleConnsPerHost: 32, // a ramd may forward many requests to the leader
		IdleConnTimeout:     30 * time.Second,
	}
}

// externalTimeout limits the time to connect to an external service.
const externalTimeout = 10 * time.Second

// NewExternal returns an HTTP transport for external services. It verifies them against the host's trusted CAs, and uses
// the proxy named in the environment.
func NewExternal() *http.Transport {
	d := net.Dialer{Timeout: externalTimeout}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: d.DialContext, TLSHandshakeTimeout: externalTimeout,
		ForceAttemptHTTP2: true, DisableKeepAlives: true, // requests are rare
	}
}
