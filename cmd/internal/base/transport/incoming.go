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

// WithTLS returns a listener whose connections speak TLS if the client does, and are passed on as they are
// otherwise. The first Read finds out which, so the deadlines of the HTTP server hold for the handshake too, and
// Accept waits for nobody. joining are the credentials for ramds that are no members yet; nil if this host has no key.
func (c *Credentials) WithTLS(l net.Listener, joining *Credentials) net.Listener {
	return &listener{Listener: l, credentials: c, joining: joining, plain: true}
}

// OnlyTLS is WithTLS for a port that only members use. It closes connections without TLS.
func (c *Credentials) OnlyTLS(l net.Listener) net.Listener {
	return &listener{Listener: l, credentials: c}
}

type listener struct {
	net.Listener
	credentials *Credentials
	joining     *Credentials // see WithTLS
	plain       bool         // clear text is accepted too
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &incoming{Conn: raw, credentials: l.credentials, joining: l.joining, plain: l.plain}, nil
}

// incoming is a connection to this ramd. Conn is the TCP connection.
type incoming struct {
	net.Conn
	credentials *Credentials
	joining     *Credentials // see WithTLS
	plain       bool         // clear text is accepted too
	// stream is what is read and written; nil until the first Read.
	stream atomic.Pointer[net.Conn]
	// caller is who has proved to be a member; nil if nobody has.
	caller atomic.Pointer[caller]
}

type caller struct {
	Member
	authority string
}

// Read implements net.Conn. The first call must have returned before another begins.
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
			return 0, io.EOF // An HTTP server would answer other errors in clear text.
		}
		stream = encrypted
	} else if !i.plain {
		return 0, io.EOF
	}
	i.stream.Store(&stream)
	return stream.Read(p)
}

// config returns the TLS configuration for a client. With the credentials for joining, only the server proves who it is.
func (i *incoming) config(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if i.joining != nil && strings.HasSuffix(hello.ServerName, joinSuffix) {
		return i.joining.serverConfig(func(Member, string) {})
	}
	return i.credentials.serverConfig(func(m Member, authority string) { i.caller.Store(&caller{m, authority}) })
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

// prefixed is a connection of which the first byte was read already.
type prefixed struct {
	net.Conn
	in io.Reader
}

// Read implements net.Conn.
func (p *prefixed) Read(b []byte) (int, error) { return p.in.Read(b) }

type connKey struct{}

// WithConn is http.Server.ConnContext for the connections of WithTLS, so that CallerOf knows them.
func WithConn(ctx context.Context, conn net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, conn)
}

// InClearText reports whether the request with this context has come over a connection without TLS. ramd's own requests to
// itself have come over none.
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

// CallerOf returns the member whose ramd has sent the request with this context. It is false for everybody who
// has not proved to be a member, and for one whose proof has become invalid since.
func CallerOf(ctx context.Context) (Member, bool) {
	conn, _ := ctx.Value(connKey{}).(net.Conn)
	return MemberOf(conn)
}

// MemberOf is CallerOf for a connection that a listener of WithTLS or OnlyTLS has returned.
func MemberOf(conn net.Conn) (Member, bool) {
	in, ok := conn.(*incoming)
	if !ok {
		return Member{}, false
	}
	c := in.caller.Load()
	if c == nil || !in.credentials.trusts(c.authority) {
		return Member{}, false
	}
	return c.Member, true
}
