package agent

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// probeLoop detects a primary that accepts connections but does not respond to queries, or cannot write. It is a
// separate loop because a probe may take as long as a lease.
func (a *Agent) probeLoop(ctx context.Context) error {
	for {
		if a.hasRunningPrimary() {
			a.beginProbe()
			probeCtx, cancel := context.WithTimeout(ctx, max(a.timeouts().Lease, time.Second))
			err := a.cfg.Host.Probe(probeCtx)
			timedOut := errors.Is(probeCtx.Err(), context.DeadlineExceeded)
			cancel()
			hangs := err != nil && !errors.Is(err, ErrNoConnection)
			if err == nil {
				a.recordResponse()
			}
			if hangs && ctx.Err() == nil {
				a.cfg.Logger.Warn().Err(err).Msg("the local PostgreSQL does not respond to a new session, or cannot " +
					"write; if this persists, a failover begins")
			}
			// A failed connection is no evidence of a hang, so it also ends the time without a response.
			a.recordProbe(!hangs)
			if timedOut && ctx.Err() == nil {
				continue // during a pause, a server that has recovered would still count as unresponsive
			}
		} else {
			// There is no primary that could be unresponsive.
			a.recordProbe(true)
		}
		if !a.pauseProbes(ctx) {
			return nil
		}
	}
}

// maxProbeSleep is the longest time for which the probe loop does not notice that the lease was shortened.
const maxProbeSleep = 2500 * time.Millisecond

// pauseProbes waits for probeInterval, and reports false if ctx ends first.
func (a *Agent) pauseProbes(ctx context.Context) bool {
	for slept := time.Duration(0); slept < a.probeInterval(); {
		step := min(a.probeInterval()-slept, maxProbeSleep)
		if !clock.Sleep(ctx, step) {
			return false
		}
		slept += step
	}
	return true
}

// probeInterval returns the time between probes. A server that hangs is detected after a lease plus at most this time.
func (a *Agent) probeInterval() time.Duration { return max(a.timeouts().Lease/2, time.Second) }

// hasRunningPrimary reports whether the local server is a primary that should respond. That includes a server that was
// started or promoted since the last observation, because the next observation may wait for a checkpoint.
func (a *Agent) hasRunningPrimary() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	server := a.hostState.Server
	runs := server.State == pg.ServerRunning || server.State == pg.ServerUnresponsive
	observedAsPrimary := runs && !server.Recovery
	becamePrimary := a.startedPrimary || a.promoted
	return a.assignment.Role() == state.RolePrimary && (observedAsPrimary || becamePrimary)
}

// recordResponse records a successful write probe.
func (a *Agent) recordResponse() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lastResponse, a.lastKnown = time.Now(), a.activeTime()
}

// beginProbe starts the time for which the server is unresponsive, unless the previous probe has failed.
func (a *Agent) beginProbe() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.probeUnanswered {
		a.probeUnanswered = true
		a.unansweredSince = a.activeTime()
	}
}

// recordProbe stores the result of a probe. A failure is reported to the leader immediately.
func (a *Agent) recordProbe(succeeded bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if succeeded {
		a.probeUnanswered = false
		return
	}
	signal(a.reportSignal)
}

// slowProbe is how long a probe may take before the server is reported as unresponsive.
const slowProbe = time.Second

// unresponsiveFor returns how long the local primary has failed every probe, or zero while it responds. The pause
// before the first of those probes does not count: a busy disk would cause a failover by delaying one commit for half
// a lease. The caller holds mu.
func (a *Agent) unresponsiveFor() time.Duration {
	server := a.hostState.Server.State
	started := server == pg.ServerRunning || server == pg.ServerUnresponsive
	if !a.probeUnanswered || !started || a.assignment.Role() != state.RolePrimary {
		return 0
	}
	waited := a.activeTime() - a.unansweredSince
	if waited <= slowProbe {
		return 0
	}
	return waited
}

// watchServer pings the server at every interval until ctx ends, because the host is not observed during an action.
func (a *Agent) watchServer(ctx context.Context, action *runningAction) {
	for clock.Sleep(ctx, a.cfg.Interval) {
		pingCtx, cancel := context.WithTimeout(ctx, a.maxObservationAge())
		server := a.cfg.Host.Ping(pingCtx)
		cancel()
		if ctx.Err() != nil {
			return
		}
		a.mu.Lock()
		action.server, action.pingedAt = server, time.Now()
		a.mu.Unlock()
	}
}

// serverDuringAction returns state.Activity.Server: the result of the latest ping, or pg.ServerUnknown if a server that
// was running has had none for too long. The caller holds mu.
func (a *Agent) serverDuringAction() pg.ServerState {
	age := min(time.Since(a.action.started), time.Since(a.action.pingedAt))
	if !a.action.ended && a.hostState.Server.State == pg.ServerRunning && age > a.maxObservationAge() {
		return pg.ServerUnknown
	}
	return a.action.server
}
