package raftstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// stream implements raft.StreamLayer with connections authenticated by the handshake. It tracks all incoming and
// outgoing connections so that Close can close them; raft's transport closes only those in its pool.
type stream struct {
	endpoint
	advertised    address
	timeout       time.Duration
	dial          func(ctx context.Context, address, node string) (net.Conn, error)
	nodeOf        func(net.Conn) string
	listener      net.Listener
	authenticated chan net.Conn
	pending       pendingHandshakes
	rejections    rejectionLog

	done       context.Context
	close      context.CancelFunc
	background sync.WaitGroup

	mu    sync.Mutex // guards conns
	conns map[net.Conn]struct{}
}

// address is a host:port that need not be an IP address.
type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

func newStream(listener net.Listener, endpoint endpoint, cfg Config) *stream {
	advertised := address(cfg.Advertise)
	if advertised == "" {
		advertised = address(listener.Addr().String())
	}
	done, cancel := context.WithCancel(context.Background())
	s := &stream{
		endpoint: endpoint, advertised: advertised, timeout: cfg.Timeouts.Handshake, dial: cfg.Dial, nodeOf: cfg.NodeOf,
		listener: listener, authenticated: make(chan net.Conn),
		rejections: rejectionLog{logger: cfg.Logger, kinds: make(map[string]string)},
		done:       done, close: cancel, conns: make(map[net.Conn]struct{}),
	}
	s.background.Go(s.accept)
	return s
}

// accept authenticates incoming connections, each on its own goroutine, so that a slow one does not
// delay the others.
func (s *stream) accept() {
	for s.done.Err() == nil {
		conn, err := s.listener.Accept()
		if err != nil {
			// Out of file descriptors, or the listener is closed. An immediate retry would not help.
			select {
			case <-time.After(100 * time.Millisecond):
			case <-s.done.Done():
			}
			continue
		}
		if tracked := s.track(conn); tracked != nil {
			host, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
			s.pending.add(tracked, host)
			s.background.Go(func() { s.authenticate(tracked, conn, host) })
		}
	}
}

// authenticate performs the handshake on an incoming connection and hands it to Raft. The raw argument is the same
// connection as returned by the listener, without wrappers.
func (s *stream) authenticate(conn, raw net.Conn, host string) {
	_ = conn.SetDeadline(time.Now().Add(s.timeout))
	from, err := s.identify(conn, raw)
	// Too many other handshakes were pending, and the connection was closed to make room.
	if !s.pending.remove(conn) {
		err = errEvicted
	}
	if err != nil {
		s.logRejected("from "+host, from, err)
		_ = conn.Close()
		return
	}
	_ = conn.SetDeadline(time.Time{})
	s.rejections.succeeded("from " + host)
	select {
	case s.authenticated <- conn:
	case <-s.done.Done():
		_ = conn.Close()
	}
}

// identify performs the server's handshake, and returns the member ID that the client has claimed.
func (s *stream) identify(conn, raw net.Conn) (from string, err error) {
	from, err = s.serverHandshake(conn)
	if err != nil || s.nodeOf == nil {
		return from, err
	}
	// The handshake proves only that the client has the shared secret. If the connection itself has authenticated a
	// node, as TLS does, the claimed member ID must be that node's.
	if node := s.nodeOf(raw); node != "" && node != nameFromID(from) {
		return from, errOtherNode
	}
	return from, nil
}

// Accept implements net.Listener. It returns the next authenticated connection.
func (s *stream) Accept() (net.Conn, error) {
	select {
	case conn := <-s.authenticated:
		return conn, nil
	case <-s.done.Done():
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener. It returns the address that other members use.
func (s *stream) Addr() net.Addr { return s.advertised }

// Dial implements raft.StreamLayer. The target must come from targetOf. It has the form ID@address, so that the
// handshake can verify that the expected member responds.
func (s *stream) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr, ok := strings.Cut(string(target), targetSeparator)
	if !ok {
		return nil, fmt.Errorf("raft target %q names no member", target)
	}
	conn, err := s.dialMember(s.done, id, addr, min(timeout, s.timeout))
	var rejected *rejectedError
	switch {
	case err == nil:
		s.rejections.succeeded("to " + string(target))
	case errors.As(err, &rejected):
		s.logRejected("to "+string(target), id, rejected.err)
	}
	return conn, err
}

// dialMember connects to the member with the given ID and performs the handshake. It returns a *rejectedError if the
// handshake fails, or if this node has not received the cluster's secret yet. A failure to connect is returned as is.
func (s *stream) dialMember(ctx context.Context, id, addr string, timeout time.Duration) (net.Conn, error) {
	secret := s.usableSecret()
	if secret == nil {
		return nil, &rejectedError{peer: id, err: errNoSecret}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	raw, err := s.dial(ctx, addr, nameFromID(id))
	if err != nil {
		return nil, err
	}
	conn := s.track(raw)
	if conn == nil {
		return nil, net.ErrClosed
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if err := s.clientHandshake(conn, id, secret); err != nil {
		_ = conn.Close()
		return nil, &rejectedError{peer: id, err: err}
	}
	_ = conn.SetDeadline(time.Time{})
	return conn, nil
}

// Close closes the listener and every connection, and waits for the goroutines of the stream.
func (s *stream) Close() error {
	s.close()
	err := s.listener.Close()
	s.mu.Lock()
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	for conn := range conns {
		_ = conn.Close()
	}
	s.background.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// trackedConn removes itself from its stream's list when it is closed.
type trackedConn struct {
	net.Conn
	stream *stream
	// clientSecret is the secret that the client authenticated with. It is nil for outgoing connections.
	clientSecret []byte
}

// Read implements net.Conn. It closes the connection if the client's secret has since been rotated out.
func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.clientSecret != nil && !c.stream.accepts(c.clientSecret) {
		_ = c.Close()
		return 0, io.EOF
	}
	return n, err
}

func (c *trackedConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.conns, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}

// track adds a connection to the list. If the stream is closed, it closes the connection and returns nil.
func (s *stream) track(raw net.Conn) net.Conn {
	conn := &trackedConn{Conn: raw, stream: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil {
		_ = raw.Close()
		return nil
	}
	s.conns[conn] = struct{}{}
	return conn
}

// logRejected logs why the connection from or to a peer failed.
func (s *stream) logRejected(peer, id string, reason error) {
	if s.done.Err() == nil {
		s.rejections.failed(peer, id, reason)
	}
}
