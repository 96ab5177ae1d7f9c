// Package transport makes the connections between the programs of ram: every listener, every
// dialer, the HTTP client's connections and the URL scheme. Encryption is added here and nowhere
// else. Packages outside of cmd/internal get a listener or a dialer as an argument. A test
// (testscripts/layering_test.go) lists the few connections that are made elsewhere, such as those
// to PostgreSQL and to object stores.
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

// DialTimeout is the time limit for making a connection. It is short because callers know other
// addresses to try.
const DialTimeout = 2 * time.Second

// Listen opens a TCP listener on a host:port. The caller closes it.
func Listen(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("%s is in use by another process (%w): stop that process, or choose another port", addr, syscall.EADDRINUSE)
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

// DialPostgres is Dial for a PostgreSQL server. PostgreSQL negotiates encryption in its own protocol, so these
// connections stay plain when those between ramds are encrypted.
func DialPostgres(ctx context.Context, addr string) (net.Conn, error) { return Dial(ctx, addr) }

// New returns an HTTP transport that connects with Dial. It keeps connections open between
// requests; the caller closes them with CloseIdleConnections. It uses no proxy, because ramd is
// reached directly.
func New() *http.Transport {
	return &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return Dial(ctx, addr)
		},
		MaxIdleConnsPerHost: 32, // of a ramd that forwards many requests to the leader
		IdleConnTimeout:     30 * time.Second,
	}
}

// outsideTimeout is the time limit for making a connection to a service outside of the cluster.
const outsideTimeout = 10 * time.Second

// NewOutside returns an HTTP transport to services outside of the cluster. They prove by a certificate of an authority that the host
// trusts who they are. It uses the proxy that the environment names.
func NewOutside() *http.Transport {
	d := net.Dialer{Timeout: outsideTimeout}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: d.DialContext, TLSHandshakeTimeout: outsideTimeout,
		ForceAttemptHTTP2: true, DisableKeepAlives: true, // there is rarely anything to say
	}
}
