package detector

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
)

// Prober finds out whether the primary's PostgreSQL answers to this host. A probe that gets no
// answer takes its whole time limit. So one is started as soon as heartbeats are missing, and
// its result is kept: a leader that was just elected then gets an answer at once.
type Prober struct {
	// answers reports whether the server at an address answers before ctx ends.
	answers func(ctx context.Context, address string) bool
	running sync.WaitGroup // goroutines of probes

	mu     sync.Mutex // guards what follows
	closed bool
	// current is the probe that is running. timedOut is the last one without an answer. Both
	// may be nil.
	current, timedOut *probe
}

type probe struct {
	address string
	cancel  context.CancelFunc
	done    chan struct{}
	// answered and ended are written before done is closed.
	answered bool
	ended    time.Time
}

// NewProber returns a Prober. Its argument, usually PostgresAnswers, reports whether the server
// at an address answers before ctx ends.
func NewProber(answers func(ctx context.Context, address string) bool) *Prober {
	return &Prober{answers: answers}
}

// Close cancels the running probe and waits for its end. From then on the result is always false.
func (p *Prober) Close() {
	p.mu.Lock()
	p.closed = true
	if p.current != nil {
		p.current.cancel()
	}
	p.mu.Unlock()
	p.running.Wait()
}

// Probe reports whether a server answers within the time limit. If a probe of it has timed out no
// longer ago than that limit, the result is false at once.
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
		return current.answered
	case <-ctx.Done():
		return false
	}
}

// StartProbe starts a probe if there is no recent result, so that the result is known when it is asked for.
func (p *Prober) StartProbe(address string, timeout time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed && !p.timedOutWithin(address, timeout/2) {
		p.start(address, timeout)
	}
}

// timedOutWithin reports whether a probe of the server has timed out, no longer ago than d. The
// caller holds mu.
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
		answered := p.answers(ctx, address)
		p.finish(started, answered, !answered && !time.Now().Before(deadline))
	})
	return started
}

// finish records the result of a probe. A refused connection is not kept as a result, because
// it takes no time to try that again.
func (p *Prober) finish(ended *probe, answered, timedOut bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ended.answered, ended.ended = answered, time.Now()
	close(ended.done)
	if p.current == ended {
		p.current = nil
	}
	switch {
	case timedOut:
		p.timedOut = ended
	case answered && p.timedOut != nil && p.timedOut.address == ended.address:
		p.timedOut = nil
	}
}

// encryptionRequest asks a PostgreSQL server whether it supports encryption with GSSAPI. The
// postmaster forks, and its child answers with one byte. That shows that the postmaster is alive,
// opens no session, and is not logged. A request for TLS is logged, if the server supports TLS and
// the client leaves after the answer.
var encryptionRequest = [...]byte{0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x30}

// PostgresAnswers reports whether the PostgreSQL server at an address answers before ctx ends.
func PostgresAnswers(ctx context.Context, addr string) bool {
	conn, err := transport.DialPostgres(ctx, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if _, err := conn.Write(encryptionRequest[:]); err != nil {
		return false
	}
	var answer [1]byte
	_, err = io.ReadFull(conn, answer[:])
	return err == nil
}
