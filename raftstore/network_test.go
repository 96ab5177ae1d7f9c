package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
)

// network connects the nodes of one test. It can partition a node or delay the responses to it.
type network struct {
	listen func(address string) (net.Listener, error)
	dial   func(ctx context.Context, address, node string) (net.Conn, error)

	mu      sync.Mutex
	names   map[string]string        // address to node
	cut     map[string]bool          // partitioned nodes
	conns   map[net.Conn][2]string   // the two endpoints of each connection
	delayed map[string]*delayed      // nodes whose incoming responses are delayed
	hung    map[string]chan struct{} // nodes that do not respond until the channel is closed
}

// newNetwork returns a network in memory, which works in a synctest bubble.
func newNetwork() *network {
	p := &pipes{listeners: map[string]*pipeListener{}}
	return &network{
		listen: p.listen, dial: p.dial,
		names: map[string]string{}, cut: map[string]bool{}, conns: map[net.Conn][2]string{},
		delayed: map[string]*delayed{}, hung: map[string]chan struct{}{},
	}
}

// newTCPNetwork returns a network of real sockets, which needs the real clock.
func newTCPNetwork() *network {
	n := newNetwork()
	n.listen, n.dial = listenTCP, dialTCP
	return n
}

// pipes connects dialers and listeners with net.Pipe.
type pipes struct {
	mu        sync.Mutex
	listeners map[string]*pipeListener // by address
}

func (p *pipes) listen(at string) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listeners[at] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &pipeListener{pipes: p, at: at, conns: make(chan net.Conn), closed: make(chan struct{})}
	p.listeners[at] = l
	return l, nil
}

func (p *pipes) dial(ctx context.Context, to, _ string) (net.Conn, error) {
	p.mu.Lock()
	l := p.listeners[to]
	p.mu.Unlock()
	if l == nil {
		return nil, syscall.ECONNREFUSED
	}
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// pipeListener is a net.Listener of pipes.
type pipeListener struct {
	pipes  *pipes
	at     string
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Addr() net.Addr { return address(l.at) }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.pipes.mu.Lock()
	defer l.pipes.mu.Unlock()
	if l.pipes.listeners[l.at] != l {
		return net.ErrClosed
	}
	delete(l.pipes.listeners, l.at)
	close(l.closed)
	return nil
}

// hang makes a node receive requests without responding until the returned function is called.
func (n *network) hang(node string) (resume func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	over := make(chan struct{})
	n.hung[node] = over
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.hung, node)
		close(over)
	}
}

// delayed withholds the responses to a node until over is closed. Anything that the node sends after lost is closed is
// dropped.
type delayed struct {
	held       chan struct{} // receives one value per response
	lost, over chan struct{}
}

func (n *network) delay(node string) *delayed {
	l := &delayed{held: make(chan struct{}, 100), lost: make(chan struct{}), over: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delayed[node] = l
	return l
}

// testConn is an outgoing connection of a node.
type testConn struct {
	net.Conn
	network  *network
	from, to string
}

func (w testConn) delayed() *delayed {
	w.network.mu.Lock()
	defer w.network.mu.Unlock()
	return w.network.delayed[w.from]
}

func (w testConn) Read(p []byte) (int, error) {
	n, err := w.Conn.Read(p)
	w.network.mu.Lock()
	over := w.network.hung[w.to]
	w.network.mu.Unlock()
	if over != nil {
		<-over
		return 0, errors.New("the response arrived too late")
	}
	if l := w.delayed(); l != nil && n > 0 {
		select {
		case l.held <- struct{}{}:
		default:
		}
		<-l.over
	}
	return n, err
}

func (w testConn) Write(p []byte) (int, error) {
	if l := w.delayed(); l != nil {
		select {
		case <-l.lost:
			return len(p), nil
		default:
		}
	}
	return w.Conn.Write(p)
}

func (n *network) dialFrom(from string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, address, _ string) (net.Conn, error) {
		n.mu.Lock()
		to := n.names[address]
		partitioned := n.cut[from] || n.cut[to]
		n.mu.Unlock()
		if partitioned {
			return nil, fmt.Errorf("no route from %s to %s", from, to)
		}
		conn, err := n.dial(ctx, address, to)
		if err == nil {
			n.mu.Lock()
			n.conns[conn] = [2]string{from, to}
			if n.cut[from] || n.cut[to] { // cutOff ran during the dial
				_ = conn.Close()
			}
			n.mu.Unlock()
			conn = testConn{conn, n, from, to}
		}
		return conn, err
	}
}

func (n *network) name(address, name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[address] = name
}

func (n *network) cutOff(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[name] = true
	for conn, ends := range n.conns {
		if ends[0] == name || ends[1] == name {
			_ = conn.Close()
			delete(n.conns, conn)
		}
	}
}

func (n *network) heal(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cut, name)
}
