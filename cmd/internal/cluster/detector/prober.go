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
// full timeout, so it is started as soon as heartbeats are missing, and continues as long as its result is requested. A
// newly elected leader then gets a current result immediately. Prober is safe for concurrent use.
type Prober struct {
	await   AwaitFunc
	running sync.WaitGroup // goroutines of probes

	mu      sync.Mutex // guards the fields below, and those of the probe
	closed  bool
	current *probe // the running probe, or nil
	// last is the latest probe that the server has answered or refused.
	last *probe
	// streak is the series of consecutive probes with the same result as last.
	streak transport.Streak
	// requestedAt is when a result was last requested.
	requestedAt time.Time
}

// AwaitFunc is like AwaitPostgres, for one host:port.
type AwaitFunc func(ctx context.Context, address string, connected func()) bool

// probe is a series of attempts, which ends when the server responds or refuses the connection.
type probe struct {
	address string
	cancel  context.CancelFunc
	// unused cancels the probe when no caller has requested its result for a while.
	unused *time.Timer
	// failsAt is the time from which the lack of a response is a failure.
	failsAt      time.Time
	hasConnected bool
	// responded is written before done is closed.
	responded bool
	done      chan struct{}
}

// NewProber returns a Prober that makes its attempts with await.
func NewProber(await AwaitFunc) *Prober { return &Prober{await: await} }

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

// Probe reports whether the server at address responds. It returns false once the attempts, including those for earlier
// calls, have had no response for timeout. That time begins again when the server's host first accepts a connection.
func (p *Prober) Probe(ctx context.Context, address string, timeout time.Duration) bool {
	current := p.start(address, timeout)
	if current == nil {
		return false
	}
	select {
	case <-current.done:
		return current.responded
	default:
	}
	var notBefore time.Time
	if time.Since(p.failureTime(current)) > timeout {
		// The result is requested late, probably because the whole network has stalled and has just returned. The
		// server needs a moment to respond.
		notBefore = time.Now().Add(timeout / 4)
	}
	for {
		wait := max(time.Until(p.failureTime(current)), time.Until(notBefore))
		if wait <= 0 {
			return false
		}
		select {
		case <-current.done:
			return current.responded
		case <-ctx.Done():
			return false
		case <-time.After(wait):
		}
	}
}

func (p *Prober) failureTime(of *probe) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return of.failsAt
}

// StartProbe starts or continues a probe in the background, so that Probe finds the result ready.
func (p *Prober) StartProbe(address string, timeout time.Duration) { p.start(address, timeout) }

// start returns the running probe of the server, after starting one if necessary. It returns nil after Close.
func (p *Prober) start(address string, timeout time.Duration) *probe {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil
	}
	isSameServer := p.last != nil && p.last.address == address
	// A pause of the requests shows that a heartbeat has arrived, so the present silence may have another cause.
	isSameSilence := time.Since(p.requestedAt) <= timeout/2
	p.requestedAt = time.Now()
	if !isSameServer || !isSameSilence {
		p.streak = transport.Streak{}
	}
	if p.streak.Holds() {
		// Heartbeats are missing for as long as the primary's ramd is down. Repeating the last result spares a firewall's
		// limit on new connections.
		return p.last
	}
	// lifetime covers the longest call of Probe.
	lifetime := 2*timeout + timeout/4
	probesThisServer := p.current != nil && p.current.address == address
	// Stop returns false if the timer has already canceled the probe.
	if probesThisServer && p.current.unused.Stop() {
		p.current.unused.Reset(lifetime)
		return p.current
	}
	if p.current != nil {
		p.current.cancel() // another node has become the primary
	}
	ctx, cancel := context.WithCancel(context.Background())
	started := &probe{
		address: address, cancel: cancel, unused: time.AfterFunc(lifetime, cancel),
		failsAt: time.Now().Add(timeout), done: make(chan struct{}),
	}
	p.current = started
	p.running.Go(func() { p.finish(started, p.attempt(ctx, started, timeout)) })
	return started
}

// attempt reports whether the server responds before it refuses a connection, or ctx is done.
func (p *Prober) attempt(ctx context.Context, current *probe, timeout time.Duration) bool {
	connected := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		// Only the first connection is progress: the kernel of a host that hangs accepts all of them.
		if !current.hasConnected {
			current.hasConnected = true
			current.failsAt = time.Now().Add(timeout)
		}
	}
	for ctx.Err() == nil {
		// A connection is eventually replaced, because TCP retransmits a lost request at ever longer intervals.
		limited, cancel := context.WithTimeout(ctx, 2*timeout)
		responded := p.await(limited, current.address, connected)
		timedOut := limited.Err() != nil
		cancel()
		if responded || !timedOut {
			return responded
		}
	}
	return false
}

// finish records the result of a probe.
func (p *Prober) finish(ended *probe, responded bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ended.cancel()
	wasAwaited := ended.unused.Stop()
	ended.responded = responded
	close(ended.done)
	if p.current != ended {
		return // a later probe has replaced it
	}
	p.current = nil
	if !wasAwaited {
		return // the probe was canceled, and has no result
	}
	if p.last != nil && p.last.responded != responded {
		p.streak = transport.Streak{}
	}
	p.last = ended
	p.streak.Extend()
}

// encryptionRequest is a GSSENCRequest. The postmaster forks, and its child responds with one byte. This shows that the
// postmaster is alive, opens no session, and is not logged. An SSLRequest would be logged if the server supports TLS
// and the client disconnects after the response.
//
// See https://www.postgresql.org/docs/current/protocol-message-formats.html.
var encryptionRequest = [...]byte{0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30}

// PostgresResponds is AwaitPostgres for a caller that needs only the result.
func PostgresResponds(ctx context.Context, addrs ...string) bool {
	return AwaitPostgres(ctx, addrs, func() {})
}

// AwaitPostgres reports whether a PostgreSQL server responds before ctx is done. It returns earlier only if the server
// refuses or closes the connection. addrs are its addresses, of which there must be at least one. An address that does
// not respond does not use up the time of the others. connected is called, possibly concurrently, for each established
// connection.
func AwaitPostgres(ctx context.Context, addrs []string, connected func()) bool {
	conn, err := transport.DialAny(ctx, addrs, func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := transport.DialRepeatedly(ctx, addr)
		if err != nil {
			return nil, err
		}
		connected()
		return requestEncryption(ctx, conn)
	})
	if err != nil {
		return false
	}
	defer conn.Close()
	return true
}

// requestEncryption returns conn once the server has responded to encryptionRequest. Otherwise it closes conn.
func requestEncryption(ctx context.Context, conn net.Conn) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err := conn.Write(encryptionRequest[:]); err != nil {
		_ = conn.Close()
		return nil, err
	}
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}
