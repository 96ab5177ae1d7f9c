package transport

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync/atomic"
)

// tlsHandshake is the first byte of a TLS connection. No HTTP request begins with it.
const tlsHandshake = 22

// WithTLS returns a listener that accepts both TLS and plain text. The first Read detects the protocol and performs the
// handshake, so the HTTP server's deadlines cover it and Accept never waits for a client. The joining credentials serve
// ramds that are not yet members; they are nil if this host has no cluster key.
func (c *Credentials) WithTLS(l net.Listener, joining *Credentials) net.Listener {
	return &listener{Listener: l, credentials: c, joining: joining, plain: true}
}

// OnlyTLS is like WithTLS but closes plain-text connections. It is for ports that only members use.
func (c *Credentials) OnlyTLS(l net.Listener) net.Listener {
	return &listener{Listener: l, credentials: c}
}

type listener struct {
	net.Listener
	credentials *Credentials
	joining     *Credentials // see WithTLS
	plain       bool         // also accept plain text
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &incoming{Conn: raw, listener: l}, nil
}

// incoming is an accepted connection. Conn is the underlying TCP connection.
type incoming struct {
	net.Conn
	listener *listener
	// stream is the TLS or plain-text stream; nil until the first Read.
	stream atomic.Pointer[net.Conn]
	// caller is the authenticated member; nil if the client is unauthenticated.
	caller atomic.Pointer[caller]
}

type caller struct {
	Member
	caID string
}

// Read implements net.Conn. The first call must return before another begins.
func (i *incoming) Read(p []byte) (int, error) {
	if s := i.stream.Load(); s != nil {
		return (*s).Read(p)
	}
	first := make([]byte, 1)
	if _, err := io.ReadFull(i.Conn, first); err != nil {
		return 0, err
	}
	var stream net.Conn = &prefixed{Conn: i.Conn, in: io.MultiReader(bytes.NewReader(first), i.Conn)}
	if first[0] == tlsHandshake {
		encrypted := tls.Server(stream, &tls.Config{GetConfigForClient: i.config})
		if encrypted.Handshake() != nil {
			return 0, io.EOF // an HTTP server would respond to other errors in plain text
		}
		stream = encrypted
	} else if !i.listener.plain {
		return 0, io.EOF
	}
	i.stream.Store(&stream)
	return stream.Read(p)
}

// config returns the TLS configuration for a client. With the joining credentials, only the server is authenticated.
func (i *incoming) config(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if i.listener.joining != nil && strings.HasSuffix(hello.ServerName, joinSuffix) {
		return i.listener.joining.serverConfig(func(Member, string) {})
	}
	return i.listener.credentials.serverConfig(func(m Member, ca string) { i.caller.Store(&caller{m, ca}) })
}

// Write implements net.Conn.
func (i *incoming) Write(p []byte) (int, error) {
	if s := i.stream.Load(); s != nil {
		return (*s).Write(p)
	}
	return i.Conn.Write(p)
}

// Close implements net.Conn.
func (i *incoming) Close() error {
	if s := i.stream.Load(); s != nil {
		return (*s).Close()
	}
	return i.Conn.Close()
}

// prefixed is a connection that replays its first byte, which was already consumed.
type prefixed struct {
	net.Conn
	in io.Reader
}

// Read implements net.Conn.
func (p *prefixed) Read(b []byte) (int, error) { return p.in.Read(b) }

type connKey struct{}

// WithConn is the http.Server.ConnContext function for listeners from WithTLS. CallerOf and InClearText depend on it.
func WithConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// InClearText reports whether the request with this context arrived over a connection without TLS. It returns false for
// ramd's in-process requests, which use no connection.
func InClearText(ctx context.Context) bool {
	conn := ctx.Value(connKey{})
	if conn == nil {
		return false
	}
	if in, ok := conn.(*incoming); ok {
		if stream := in.stream.Load(); stream != nil {
			_, encrypted := (*stream).(*tls.Conn)
			return !encrypted
		}
	}
	return true
}

// CallerOf returns the member that sent the request with this context. The second result is false if the client is not
// an authenticated member, or if its CA is no longer trusted.
func CallerOf(ctx context.Context) (Member, bool) {
	conn, _ := ctx.Value(connKey{}).(net.Conn)
	return MemberOf(conn)
}

// MemberOf is like CallerOf for a connection accepted by a listener from WithTLS or OnlyTLS.
func MemberOf(conn net.Conn) (Member, bool) {
	in, ok := conn.(*incoming)
	if !ok {
		return Member{}, false
	}
	c := in.caller.Load()
	if c == nil || !in.listener.credentials.trusts(c.caID) {
		return Member{}, false
	}
	return c.Member, true
}
