package pgbouncer

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
)

// balancer spreads PgBouncer's server connections over several standbys. It accepts them on a Unix socket, and forwards
// each to the standby that has the fewest of its pool. DESIGN.md explains why PgBouncer's own list of hosts is not used.
// Its methods may be called concurrently.
//
// See https://www.postgresql.org/docs/current/protocol-message-formats.html for the messages.
type balancer struct {
	log    zerolog.Logger
	work   sync.WaitGroup
	shares shares

	mu sync.Mutex // guards the following fields
	// stop closes the socket and all connections. It is nil until listen has succeeded.
	stop     context.CancelFunc
	settings Settings
	// source is the local address of the latest connection to a server; empty before the first.
	source string
}

const (
	// attemptTimeout is how long a server may take to respond while there is another one to try. It must be shorter than
	// PgBouncer's server_connect_timeout.
	attemptTimeout = time.Second
	// unacknowledgedLimit ends a connection to a lost host. With the keepalives, it equals PgBouncer's own settings.
	unacknowledgedLimit = 5 * time.Second
	// maxLoginMessage limits the length of a message before the first ReadyForQuery, in bytes.
	maxLoginMessage = 1 << 20
	// bufferSize is the greatest length of a TLS record's content, in bytes.
	bufferSize = 16 << 10
	// cancelRequestCode takes the place of the protocol version in a CancelRequest.
	cancelRequestCode = 80877102
)

func newBalancer(s Settings, log zerolog.Logger) *balancer {
	return &balancer{log: log, settings: s, shares: shares{config: s.Config}}
}

// configure replaces the settings, which determine the size of pools and how new connections verify their server.
func (b *balancer) configure(s Settings) {
	b.shares.configure(s.Config)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.settings = s
}

func (b *balancer) currentSettings() Settings {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.settings
}

// sourceAddress returns the address from which the balancer connects to the servers, or an empty string if it never has.
func (b *balancer) sourceAddress() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.source
}

func (b *balancer) recordSource(conn net.Conn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.source, _, _ = net.SplitHostPort(conn.LocalAddr().String()) // a TCP address has a port
}

// listen accepts connections at path until close is called. It does nothing if it has succeeded before.
func (b *balancer) listen(path string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stop != nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	listener, err := socket.Listen(path, sysuser.User{})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	b.stop = func() {
		cancel()
		_ = listener.Close()
	}
	b.work.Go(func() {
		for ctx.Err() == nil {
			conn, err := listener.Accept()
			if err != nil { // the listener is closed, or there are too many open files
				clock.Sleep(ctx, restartDelay)
				continue
			}
			b.work.Go(func() { b.serve(ctx, conn) })
		}
	})
	return nil
}

func (b *balancer) close() {
	b.mu.Lock()
	if b.stop != nil {
		b.stop()
	}
	b.mu.Unlock()
	b.work.Wait()
}

// serve forwards one connection of PgBouncer until either side closes it.
func (b *balancer) serve(ctx context.Context, bouncer net.Conn) {
	defer bouncer.Close()
	defer context.AfterFunc(ctx, func() { _ = bouncer.Close() })()
	const lengthSize, codeSize = 4, 4
	first, err := readMessage(bouncer, lengthSize)
	if err != nil || len(first) < lengthSize+codeSize {
		return
	}
	if binary.BigEndian.Uint32(first[lengthSize:]) == cancelRequestCode {
		b.cancel(ctx, first, string(first[lengthSize+codeSize:]))
		return
	}
	var startup pgproto3.StartupMessage
	_ = startup.Decode(first[lengthSize:]) // the server reports an invalid message
	l := &link{pool: pooling.Pool{Database: startup.Parameters["database"], Role: startup.Parameters["user"]}}
	defer b.shares.remove(l)
	server, err := b.connect(ctx, l, first)
	if err != nil {
		b.log.Warn().Err(err).Msg("could not connect to any standby")
		return
	}
	b.recordSource(server)
	var requests sync.WaitGroup
	requests.Go(func() {
		b.forwardRequests(l, server, bouncer)
		_ = server.Close()
	})
	if err := b.forwardLogin(l, bouncer, server.responses); err == nil {
		_, _ = io.Copy(bouncer, server.responses)
	}
	_ = bouncer.Close()
	_ = server.Close()
	requests.Wait()
}

// connect sends a StartupMessage to the servers in turn, and returns the first connection that is not rejected at once,
// as it is by a server that is shutting down. The rejection of the last server is left for PgBouncer to read.
func (b *balancer) connect(ctx context.Context, l *link, startup []byte) (*serverConn, error) {
	var tried []pooling.Server
	var failures error
	for {
		attempt, abandon := context.WithCancel(ctx)
		server, untried := b.shares.assign(l, tried, abandon)
		if untried == 0 {
			abandon()
			return nil, cmp.Or(failures, errors.New("there is no server"))
		}
		tried = append(tried, server)
		isLast := untried == 1
		timeout := attemptTimeout
		if isLast {
			timeout = pollTimeout
		}
		conn, response, err := b.currentSettings().begin(attempt, server, startup, timeout)
		abandon()
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("node %s: %w", server.Node, err))
			continue
		}
		if response != 'E' || isLast { // ErrorResponse
			return conn, nil
		}
		_ = conn.Close()
	}
}

// terminateMessage ends a session.
const terminateMessage = "X\x00\x00\x00\x04"

// forwardRequests forwards PgBouncer's data until either connection fails.
func (b *balancer) forwardRequests(l *link, server io.Writer, bouncer io.Reader) {
	buffer := make([]byte, bufferSize)
	for {
		n, err := bouncer.Read(buffer)
		if err != nil {
			return
		}
		if string(buffer[:n]) != terminateMessage {
			b.shares.admit(l)
		}
		if _, err := server.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// forwardLogin forwards the server's messages up to the first ReadyForQuery, and records the key for cancel requests.
func (b *balancer) forwardLogin(l *link, bouncer io.Writer, server io.Reader) error {
	const headerSize = 5 // the type and the length
	for {
		message, err := readMessage(server, headerSize)
		if err != nil {
			return err
		}
		switch message[0] {
		case 'K': // BackendKeyData
			b.shares.recordKey(l, string(message[headerSize:]))
		case 'E': // ErrorResponse
			b.shares.recordRejection(l)
		}
		if _, err := bouncer.Write(message); err != nil {
			return err
		}
		if message[0] == 'Z' { // ReadyForQuery
			return nil
		}
	}
}

// cancel forwards a CancelRequest to the server of its session, and waits until that has closed the connection.
func (b *balancer) cancel(ctx context.Context, request []byte, key string) {
	settings := b.currentSettings()
	for _, server := range b.shares.serversFor(key) {
		// The protocol has no response, and no way to report a failure.
		if conn, _, err := settings.begin(ctx, server, request, pollTimeout); err == nil {
			_ = conn.Close()
		}
	}
}

// readMessage returns a whole message. Its header ends with a length, which includes itself.
func readMessage(r io.Reader, headerSize int) ([]byte, error) {
	const lengthSize = 4
	message := make([]byte, headerSize)
	if _, err := io.ReadFull(r, message); err != nil {
		return nil, err
	}
	length := binary.BigEndian.Uint32(message[headerSize-lengthSize:])
	if length < lengthSize || length > maxLoginMessage {
		return nil, fmt.Errorf("invalid message length %d", length)
	}
	message = append(message, make([]byte, length-lengthSize)...)
	_, err := io.ReadFull(r, message[headerSize:])
	return message, err
}

// serverConn is a connection to a server. It must be read through responses.
type serverConn struct {
	net.Conn
	responses *bufio.Reader
}

// begin connects to a server and sends it the first message. It returns the type of the response, without consuming it.
// Neither ctx nor the timeout affects the connection afterwards.
func (s Settings) begin(ctx context.Context, server pooling.Server, first []byte, timeout time.Duration) (*serverConn, byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	dialer := net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3},
		Control:         limitUnacknowledged,
	}
	tcp, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(server.Reachable(), strconv.Itoa(server.Port)))
	if err != nil {
		return nil, 0, err
	}
	keepOpen := context.AfterFunc(ctx, func() { _ = tcp.Close() })
	conn, response, err := s.exchange(tcp, server, first)
	if !keepOpen() {
		return nil, 0, ctx.Err()
	}
	if err != nil {
		_ = tcp.Close()
		return nil, 0, err
	}
	return conn, response, nil
}

// exchange is the part of begin that follows the TCP handshake.
func (s Settings) exchange(tcp net.Conn, server pooling.Server, first []byte) (*serverConn, byte, error) {
	conn, err := s.negotiateTLS(tcp, server)
	if err != nil {
		return nil, 0, err
	}
	if _, err := conn.Write(first); err != nil {
		return nil, 0, err
	}
	responses := bufio.NewReaderSize(conn, bufferSize)
	response, err := responses.Peek(1)
	if err != nil {
		return nil, 0, err
	}
	return &serverConn{conn, responses}, response[0], nil
}

// negotiateTLS uses TLS as PgBouncer would, which never does on a Unix socket. With Config.CAFile, it verifies the server.
func (s Settings) negotiateTLS(tcp net.Conn, server pooling.Server) (net.Conn, error) {
	config, err := s.configFor(server)
	if err != nil {
		return nil, err
	}
	request, err := new(pgproto3.SSLRequest).Encode(nil)
	if err != nil {
		return nil, err
	}
	if _, err := tcp.Write(request); err != nil {
		return nil, err
	}
	// Only one byte is read, so that no unencrypted data can pass for a part of the session.
	var response [1]byte
	if _, err := io.ReadFull(tcp, response[:]); err != nil {
		return nil, err
	}
	switch {
	case response[0] == 'S':
		return tls.Client(tcp, config.TLSConfig), nil
	case response[0] == 'N' && s.Config.CAFile == "":
		return tcp, nil
	}
	return nil, errors.New("the server refused TLS")
}

func limitUnacknowledged(_, _ string, c syscall.RawConn) error {
	var optionErr error
	err := c.Control(func(fd uintptr) {
		optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unacknowledgedLimit.Milliseconds()))
	})
	return errors.Join(err, optionErr)
}
