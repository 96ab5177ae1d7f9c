package pgbouncer

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// hold is a period in which clients wait for a planned change of the primary.
type hold struct {
	// idle is closed when all transactions have finished. ended is closed when clients are resumed.
	idle, ended chan struct{}
	idleOnce    sync.Once
	// cancel is closed when the change is canceled.
	cancel      chan struct{}
	cancelOnce  sync.Once
	requestedAt time.Time // when the hold was requested

	// The following fields are guarded by process.mu.

	deadline time.Time
	// begun is set once the current primary has responded, so that clients can be paused. ending is set when the
	// clients are about to be resumed.
	begun, ending bool
	// resumed is set if clients are resumed because a change was canceled. Another change may be waiting for the same
	// hold.
	resumed bool
}

// sessionWait is how long a planned change waits in session pooling mode, where clients keep their server connection
// until they disconnect. Waiting for those clients is pointless; the delay only gives the hold time to take effect for
// new clients.
const sessionWait = 100 * time.Millisecond

var errNotHeld = errors.New("clients could not be held")

// holdClients lets running transactions finish and holds new ones until there is a new primary. It returns true when
// all transactions have finished. It returns false if that takes longer than limit, or if another change has resumed
// clients. It returns errNotHeld if the hold could not begin or has ended early.
//
// Clients are resumed after at most twice limit, even if ramd or the primary fails. A repeated call restarts that
// timeout. Clients that read from a standby are not held.
func (p *process) holdClients(ctx context.Context, limit time.Duration) (idle bool, err error) {
	requestedAt, timeout := time.Now(), time.After(limit)
	p.mu.Lock()
	for p.hold != nil && p.hold.ending { // clients are about to be resumed and must be held again
		before := p.hold
		p.mu.Unlock()
		select {
		case <-before.ended:
		case <-timeout:
			return false, nil
		}
		requestedAt = time.Now()
		p.mu.Lock()
	}
	readsFromStandby := p.target.Node != p.settings.Primary
	if p.settings.Config.Reads && readsFromStandby {
		p.mu.Unlock()
		return true, nil
	}
	h := p.hold
	if h == nil {
		h = p.newHold(ctx, requestedAt, limit)
	}
	h.deadline = time.Now().Add(2 * limit)
	if p.settings.Config.Pooler.Mode == spec.PoolSessions {
		timeout = time.After(min(limit, sessionWait))
	}
	p.mu.Unlock()
	select {
	case <-h.idle:
		return true, nil
	case <-h.ended:
	case <-timeout:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	neverBegun := !h.begun && time.Since(h.requestedAt) >= limit
	if !h.resumed && (neverBegun || isClosed(h.ended)) {
		return false, errNotHeld
	}
	return false, nil
}

// extendHold postpones the timeout of the current hold, if there is one, until at least d from now.
func (p *process) extendHold(d time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if until := time.Now().Add(d); p.hold != nil && until.After(p.hold.deadline) {
		p.hold.deadline = until
	}
}

// newHold begins a hold. The caller holds mu.
func (p *process) newHold(ctx context.Context, requestedAt time.Time, limit time.Duration) *hold {
	h := &hold{idle: make(chan struct{}), ended: make(chan struct{}), cancel: make(chan struct{}), requestedAt: requestedAt}
	p.hold = h
	// During a hold, keepHold chooses the server, so the goroutine that usually reroutes clients is stopped.
	if p.stopFollowing != nil {
		p.stopFollowing()
		p.stopFollowing = nil
	}
	p.background.Go(func() { p.keepHold(ctx, h, limit) })
	return h
}

// resumeClients ends a hold because the change was canceled.
func (p *process) resumeClients() {
	p.mu.Lock()
	h := p.hold
	if h != nil && !h.ending {
		h.ending, h.resumed = true, true
	}
	p.mu.Unlock()
	if h != nil {
		h.cancelOnce.Do(func() { close(h.cancel) })
		<-h.ended
	}
}

// keepHold begins a hold, waits for the new primary, and ends the hold.
func (p *process) keepHold(ctx context.Context, h *hold, limit time.Duration) {
	p.mu.Lock()
	settings, current := p.settings, p.target
	p.mu.Unlock()
	w := watchServers(ctx, settings, whileClientsWait, settings.Servers...)
	defer w.close()
	to := current
	if p.awaitFirstObservation(h, w, current, limit) {
		p.mu.Lock()
		h.begun = true
		p.mu.Unlock()
		// The state of the servers at this point distinguishes a new or restarted primary from the present one.
		before := pooling.NewHold(w.observations())
		p.log.Info().Msg("holding clients for a planned change of the primary")
		pausing, stopPausing := context.WithCancel(ctx)
		var paused sync.WaitGroup
		paused.Go(func() { p.keepPaused(pausing, h) })
		to = p.awaitPrimary(ctx, h, w, before, current)
		p.mu.Lock()
		h.ending = true
		p.mu.Unlock()
		stopPausing()
		paused.Wait() // a PAUSE after the hold would block clients forever
	} else {
		p.log.Warn().Str("server", current.Node).Msg("clients are not held, because their server is not the primary, " +
			"or does not respond to the pooler")
	}
	p.endHold(ctx, h, to)
}

// awaitFirstObservation waits until the current primary has been observed once, so that the next primary can be
// distinguished from it. It returns false if the wait takes longer than limit, the change is canceled, or another
// server has become the primary.
func (p *process) awaitFirstObservation(h *hold, w *watch, current pooling.Server, limit time.Duration) bool {
	timeout := time.After(limit)
	for {
		if w.observation(current.Node).Primary {
			return true
		}
		if pooling.Replaced(w.observations(), current) {
			return false
		}
		select {
		case <-w.changed:
		case <-h.cancel:
			return false
		case <-timeout:
			return false
		}
	}
}

// keepPaused keeps PgBouncer paused until ctx is done, including across restarts of PgBouncer.
func (p *process) keepPaused(ctx context.Context, h *hold) {
	if p.hook != nil {
		p.keepHeld(ctx, h)
		return
	}
	for ctx.Err() == nil {
		p.mu.Lock()
		config := p.settings.Config
		p.mu.Unlock()
		err := pause(ctx, config)
		if err != nil && p.bouncer.running() {
			clock.Sleep(ctx, pollInterval)
			continue
		}
		h.idleOnce.Do(func() { close(h.idle) }) // a PgBouncer that does not run has no clients
		select {
		case <-ctx.Done():
		case <-p.bouncer.started:
		}
	}
}

// awaitPrimary waits until there is a new primary, the change is canceled, or the hold expires. It returns the server
// to which clients should be routed.
func (p *process) awaitPrimary(ctx context.Context, h *hold, w *watch, before pooling.Hold, current pooling.Server) pooling.Server {
	for {
		if to, ok := before.NewPrimary(w.observations()); ok {
			return to
		}
		p.mu.Lock()
		left := time.Until(h.deadline)
		p.mu.Unlock()
		if left <= 0 {
			to := pooling.Fallback(w.observations(), current)
			p.log.Warn().Str("server", to.Node).Msg("the hold timed out; resuming clients without a new primary")
			return to
		}
		select {
		case <-ctx.Done():
			return current
		case <-h.cancel:
			return current
		case <-w.changed:
		case <-time.After(left):
		}
	}
}

// resumeAttempts is the number of attempts to resume clients before PgBouncer is restarted.
const resumeAttempts = 5

// endHold routes clients to a server and resumes them. If that fails, PgBouncer is restarted.
func (p *process) endHold(ctx context.Context, h *hold, to pooling.Server) {
	if p.hook != nil {
		p.endHookHold(ctx, h, to)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	isRestarted := h.begun && !h.resumed && to == p.target
	p.resumeOrRestart(ctx, func() error {
		if err := p.retarget(ctx, to); err != nil || !p.bouncer.running() {
			return err
		}
		// The clients that have connected during the hold must not get the parameters of the server's previous run, such
		// as its version. PgBouncer discards them by itself only for another address.
		if isRestarted {
			if _, err := command(ctx, p.settings.Config, "RECONNECT"); err != nil {
				return err
			}
		}
		return resume(ctx, p.settings.Config)
	})
	p.hold = nil
	close(h.ended)
	p.follow(ctx)
}

// resumeOrRestart repeats an attempt to resume clients until it succeeds, and restarts PgBouncer if it does not.
func (p *process) resumeOrRestart(ctx context.Context, attempt func() error) {
	var err error
	for range resumeAttempts {
		err = attempt()
		if err == nil || ctx.Err() != nil {
			break
		}
		time.Sleep(pollInterval)
	}
	if err != nil && ctx.Err() == nil {
		p.log.Warn().Err(err).Msg("restarting PgBouncer, because it did not resume clients")
		p.bouncer.kill()
	}
}
