package detector

import (
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// Prober checks whether the primary's PostgreSQL server responds to this host. A probe without a response takes the
// full timeout, so a probe is started as soon as heartbeats are missing, and its result is cached. A newly elected
// leader then gets the result immediately. Prober is safe for concurrent use.
type Prober struct {
	// responds reports whether the server at address responds before ctx is done.
	responds func(ctx context.Context, address string) bool
	running  sync.WaitGroup // goroutines of probes

	mu     sync.Mutex // guards the fields below
	closed bool
	// current is the running probe, and timedOut the last one that timed out. Either may be nil.
	current, timedOut *probe
}

type probe struct {
	address string
	cancel  context.CancelFunc
	done    chan struct{}
	// responded and ended are written before done is closed.
	responded bool
	ended     time.Time
}

// NewProber returns a Prober. Its argument, like PostgresResponds, reports whether the server at address responds
// before ctx is done.
func NewProber(responds func(ctx context.Context, address string) bool) *Prober {
	return &Prober{responds: responds}
}

// Close cancels the running probe and waits for it. Afterwards Probe always returns false.
func (p *Prober) Close() {
	p.mu.Lock()
	p.closed = true
	if p.current != nil {
		p.current.cancel()
	}
	p.mu.Unlock()
	p.running.Wait()
}

// Probe reports whether the server at address responds within timeout. It returns false immediately if a probe of the
// same server timed out less than timeout ago.
func (p *Prober) Probe(ctx context.Context, address string, timeout time.Duration) bool {
	p.mu.Lock()
	if p.closed || p.timedOutWithin(address, timeout) {
		p.mu.Unlock()
		return false
	}
	current := p.start(address, timeout)
	p.mu.Unlock()
	select {
	case <-current.done:
		return current.responded
	case <-ctx.Done():
		return false
	}
}

// StartProbe starts a probe in the background unless one timed out recently, so that Probe finds the result ready.
func (p *Prober) StartProbe(address string, timeout time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed && !p.timedOutWithin(address, timeout/2) {
		p.start(address, timeout)
	}
}

// timedOutWithin reports whether a probe of the server timed out less than d ago. The caller must hold mu.
func (p *Prober) timedOutWithin(address string, d time.Duration) bool {
	return p.timedOut != nil && p.timedOut.address == address && time.Since(p.timedOut.ended) < d
}

// start returns the running probe of the server, or starts one. The caller holds mu.
func (p *Prober) start(address string, timeout time.Duration) *probe {
	if p.current != nil && p.current.address == address {
		return p.current
	}
	if p.current != nil {
		p.current.cancel() // another node has become the primary
	}
	deadline := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	started := &probe{address: address, cancel: cancel, done: make(chan struct{})}
	p.current = started
	p.running.Go(func() {
		defer cancel()
		responded := p.responds(ctx, address)
		p.finish(started, responded, !responded && !time.Now().Before(deadline))
	})
	return started
}

// finish records the result of a probe. A refused connection is not cached, because retrying it is fast.
func (p *Prober) finish(ended *probe, responded, timedOut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ended.responded, ended.ended = responded, time.Now()
	close(ended.done)
	if p.current == ended {
		p.current = nil
	}
	switch {
	case timedOut:
		p.timedOut = ended
	case responded && p.timedOut != nil && p.timedOut.address == ended.address:
		p.timedOut = nil
	}
}

// encryptionRequest is a GSSENCRequest. The postmaster forks, and its child responds with one byte. This shows that the
// postmaster is alive, opens no session, and is not logged. An SSLRequest would be logged if the server supports TLS
// and the client disconnects after the response.
//
// See https://www.postgresql.org/docs/current/protocol-message-formats.html.
var encryptionRequest = [...]byte{0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30}

// PostgresResponds reports whether a PostgreSQL server responds before ctx is done. addrs are its addresses, of which
// there must be at least one. An address that does not respond does not use up the time of the others.
func PostgresResponds(ctx context.Context, addrs ...string) bool {
	conn, err := transport.DialAny(ctx, addrs, requestEncryption)
	if err != nil {
		return false
	}
	defer conn.Close()
	return true
}

// requestEncryption returns a connection on which the server has responded to encryptionRequest.
func requestEncryption(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := transport.DialPostgres(ctx, addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err = conn.Write(encryptionRequest[:]); err == nil {
		_, err = io.ReadFull(conn, make([]byte, 1))
	}
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
