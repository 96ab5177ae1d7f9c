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

	"github.com/ramhq/ram/pg/internal/socket"
	"github.com/ramhq/ram/pg/sysuser"
)

// writeTimeout is the timeout for writing to a client.
const writeTimeout = time.Second

// call is a request for the guard's loop.
type call struct {
	request request
	reply   chan message // buffered for one response
}

// controlServer accepts connections on the control socket and passes their requests to the
// guard's loop.
type controlServer struct {
	listener *net.UnixListener
	path     string
	calls    chan call
	closed   chan struct{} // closed by close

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
			"give each ramd a directory of its own (--data-dir)", path)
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
func (d *controlServer) serve() {
	for {
		conn, err := d.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // a temporary error, such as too many open files
			time.Sleep(10 * time.Millisecond)
			continue
		}
		go d.handle(&clientConn{conn: conn})
	}
}

// handle sends the hello event on a connection and then serves its requests.
func (d *controlServer) handle(v *clientConn) {
	defer v.conn.Close()
	hello, ok := d.submit(request{Op: opStatus})
	if !ok {
		return
	}
	hello.Event = eventHello
	d.mu.Lock()
	d.conns[v] = struct{}{}
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		delete(d.conns, v)
		d.mu.Unlock()
	}()
	v.send(hello)
	lines := bufio.NewScanner(v.conn)
	for lines.Scan() {
		var r request
		if json.Unmarshal(lines.Bytes(), &r) != nil {
			return
		}
		response, ok := d.submit(r)
		if !ok {
			return
		}
		v.send(response)
	}
}

// submit passes a request to the guard's loop and returns the response, or false if the guard is exiting.
func (d *controlServer) submit(r request) (message, bool) {
	c := call{request: r, reply: make(chan message, 1)}
	select {
	case d.calls <- c:
		return <-c.reply, true
	case <-d.closed:
		return message{}, false
	}
}

func (v *clientConn) send(m message) {
	line, err := json.Marshal(m)
	if err != nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	_ = v.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if _, err := v.conn.Write(append(line, '\n')); err != nil {
		v.conn.Close()
	}
}

// stopListening removes the socket's path and accepts no new connections. Existing connections
// stay open.
func (d *controlServer) stopListening() {
	_ = os.Remove(d.path)
	d.listener.Close()
}

// broadcast sends a message to all connections at the same time, so that a client that does not
// read delays no other.
func (d *controlServer) broadcast(m message) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var sent sync.WaitGroup
	for v := range d.conns {
		sent.Go(func() { v.send(m) })
	}
	sent.Wait()
}

// close closes all connections.
func (d *controlServer) close() {
	d.stopListening()
	close(d.closed)
	d.mu.Lock()
	defer d.mu.Unlock()
	for v := range d.conns {
		v.conn.Close()
	}
}
