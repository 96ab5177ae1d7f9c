package guard

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// writeTimeout is the timeout for writing to a client.
const writeTimeout = time.Second

// call is a request for the guard's loop.
type call struct {
	request request
	reply   chan message // buffered for one response
	// newClient is set if the response is the hello event of this connection.
	newClient *clientConn
}

// controlServer accepts connections on the control socket and passes their requests to the guard's loop.
type controlServer struct {
	listener *net.UnixListener
	path     string
	calls    chan call
	closed   chan struct{} // closed by close
	stopOnce sync.Once     // for stopListening

	mu    sync.Mutex
	conns map[*clientConn]struct{}
}

// clientConn is one connection. mu serializes writes.
type clientConn struct {
	conn net.Conn
	mu   sync.Mutex
}

// listenControl listens on path. It replaces the socket of a dead guard.
func listenControl(path string) (*controlServer, error) {
	listener, err := socket.Listen(path, sysuser.User{})
	if errors.Is(err, socket.ErrInUse) {
		return nil, fmt.Errorf("open the guard's control socket: the guard of another data directory uses %s; "+
			"give each ramd a separate directory (--data-dir)", path)
	}
	if err != nil {
		return nil, fmt.Errorf("open the guard's control socket: %w", err)
	}
	// stopListening removes the path explicitly.
	listener.SetUnlinkOnClose(false)
	return &controlServer{
		listener: listener, path: path,
		calls: make(chan call), closed: make(chan struct{}), conns: make(map[*clientConn]struct{}),
	}, nil
}

// serve accepts connections until stopListening.
func (s *controlServer) serve() {
	for {
		conn, err := s.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // a temporary error, such as too many open files
			time.Sleep(10 * time.Millisecond)
			continue
		}
		go s.handle(&clientConn{conn: conn})
	}
}

// handle sends the hello event on a connection and then serves its requests.
func (s *controlServer) handle(client *clientConn) {
	defer client.conn.Close()
	// respond sends this status as the hello event, and adds the connection to conns.
	if _, ok := s.submit(call{request: request{Op: opStatus}, newClient: client}); !ok {
		return
	}
	defer func() {
		s.mu.Lock()
		delete(s.conns, client)
		s.mu.Unlock()
	}()
	lines := bufio.NewScanner(client.conn)
	for lines.Scan() {
		var r request
		ignored, err := strictjson.DecodeMessage(lines.Bytes(), &r)
		if err != nil {
			return
		}
		// An unknown field, as from a newer ramd, does not fail the request. The guard reports it in its status.
		r.ignored = ignored
		response, ok := s.submit(call{request: r})
		if !ok {
			return
		}
		client.send(response)
	}
}

// submit passes a request to the guard's loop and returns the response, or false if the guard is exiting.
func (s *controlServer) submit(c call) (message, bool) {
	c.reply = make(chan message, 1)
	select {
	case s.calls <- c:
		return <-c.reply, true
	case <-s.closed:
		return message{}, false
	}
}

// respond completes a call. It runs in the guard's loop, like broadcast, so a new client receives the hello event first
// and then every later event. Writing to a new connection does not block.
func (s *controlServer) respond(c call, m message) {
	if c.newClient != nil {
		m.Event = eventHello
		c.newClient.send(m)
		s.mu.Lock()
		s.conns[c.newClient] = struct{}{}
		s.mu.Unlock()
	}
	c.reply <- m
}

func (client *clientConn) send(m message) {
	client.mu.Lock()
	defer client.mu.Unlock()
	_ = client.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if json.NewEncoder(client.conn).Encode(m) != nil {
		client.conn.Close()
	}
}

// stopListening removes the socket's path and accepts no new connections. Existing connections stay open. Only
// the first call has an effect, because the path may belong to the next guard afterwards.
func (s *controlServer) stopListening() {
	s.stopOnce.Do(func() {
		_ = os.Remove(s.path)
		s.listener.Close()
	})
}

// broadcast sends a message to all connections concurrently, so that a client that is not reading delays no other.
func (s *controlServer) broadcast(m message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sent sync.WaitGroup
	for client := range s.conns {
		sent.Go(func() { client.send(m) })
	}
	sent.Wait()
}

// close closes all connections.
func (s *controlServer) close() {
	s.stopListening()
	close(s.closed)
	s.mu.Lock()
	defer s.mu.Unlock()
	for client := range s.conns {
		client.conn.Close()
	}
}
