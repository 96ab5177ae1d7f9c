package agent

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
)

// probeLoop detects a primary that accepts connections but does not respond to queries, or cannot write. It is a
// separate loop because a probe may take as long as a lease. The results determine unresponsiveFor, which is reported
// to the leader, and from which renewLease decides to withhold the lease.
func (a *Agent) probeLoop(ctx context.Context) error {
	for {
		if a.hasRunningPrimary() {
			a.beginProbe()
			probeCtx, cancel := context.WithTimeout(ctx, max(a.timeouts().Lease, time.Second))
			err := a.probe(probeCtx)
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
				// The next probe begins at once. During a sleep, a server that has recovered would still count as
				// unresponsive.
				continue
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

// probe tests whether a client could commit. It returns nil if the server has responded, and otherwise an error of
// Host.Probe.
//
// The backend of one session may be stuck while the server serves all its clients. If the first attempt has no response,
// probe therefore makes further attempts, which open their own sessions.
func (a *Agent) probe(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var committed atomic.Bool
	for _, delay := range a.furtherAttemptDelays() {
		a.background.Go(func() {
			// Only a commit counts. The clients of a server that hangs use up its connections, and it then rejects logins.
			if clock.Sleep(ctx, delay) && a.cfg.Host.Probe(ctx) == nil {
				committed.Store(true)
				cancel()
			}
		})
	}
	err := a.cfg.Host.Probe(ctx)
	// A server that rejects the first attempt with an error has responded, and so does not hang.
	if committed.Load() || errors.Is(err, ErrRejected) {
		return nil
	}
	return err
}

// furtherAttemptDelays returns when a probe makes its further attempts, counted from its first one.
func (a *Agent) furtherAttemptDelays() []time.Duration {
	a.mu.Lock()
	hasFailed := a.probeFailed
	a.mu.Unlock()
	if hasFailed {
		// The previous probe has failed, so this one makes no further attempts. Each would occupy a connection
		// until a stalled disk returns, and the first attempt now has a new session anyway.
		return nil
	}
	lease := a.timeouts().Lease
	return []time.Duration{min(slowProbe/2, lease/4), lease / 2}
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
	if a.assignment.Role() != state.RolePrimary {
		return false
	}
	if a.startedPrimary || a.promoted {
		return true // the last observation is older than this start or promotion
	}
	server := a.hostState.Server
	runs := server.State == pg.ServerRunning || server.State == pg.ServerUnresponsive
	return runs && !server.Recovery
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
	a.probeFailed = !succeeded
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
