package agent

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// reportLoop sends a report to the leader when something has changed, and at every interval. The first report follows
// the first observation. When nothing changes, the sync loop triggers the reports, so that the process wakes up once
// for both. The leader's response has the node's assignment and jobs, which reportLoop passes on. The loop ends only
// with ctx.
func (a *Agent) reportLoop(ctx context.Context) error {
	interval := a.cfg.Interval
	if a.cfg.Host != nil {
		// The sync loop triggers most reports, so this loop's own interval must be longer.
		interval += interval / 4
		select {
		case <-ctx.Done():
			return nil
		case <-a.firstObservation:
		}
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		ticker.Reset(interval)
		reply, err := a.sendReport(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			a.cfg.Logger.Debug().Err(err).Msg("no leader accepted the report of this node; retrying")
			select {
			case <-ctx.Done():
				return nil
			case <-a.newLeaderSignal: // a new leader needs a report from every node before it decides
			case <-time.After(reportRetryDelay):
			}
		default:
			const pushed = false // unlike a push, a response proves that its sender is still the leader
			a.follow(reply, pushed)
			a.updateJobs(ctx, reply.Jobs)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-a.reportSignal:
		case <-ticker.C:
		}
	}
}

// reportRetryDelay is the pause after a report that no leader accepted.
const reportRetryDelay = 200 * time.Millisecond

func (a *Agent) sendReport(ctx context.Context) (Instructions, error) {
	ctx, cancel := context.WithTimeout(ctx, max(2*time.Second, a.cfg.Interval))
	defer cancel()
	a.mu.Lock()
	a.lastReport, a.reportedStamp = time.Now(), a.stamp
	a.mu.Unlock()
	return a.cfg.Leader.Report(ctx, a.CurrentReport())
}

// CurrentReport returns the report that would be sent now. It does no I/O.
func (a *Agent) CurrentReport() state.Report {
	a.reportMu.Lock()
	defer a.reportMu.Unlock()
	r := a.ownReport()
	// The heartbeats need mu, so it is not held while code outside the agent runs.
	if a.cfg.AddToReport != nil {
		a.cfg.AddToReport(&r)
	}
	return r
}

// ownReport returns the part of a report that the agent itself determines: the latest observation of the host, the
// running action, the current problem and the jobs. If an observation hangs, the server is reported as unknown instead
// of in its last state.
func (a *Agent) ownReport() state.Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	host := a.hostState
	overdue := a.observationOverdue()
	if overdue {
		// Report only the facts that do not become outdated: the last used permission to start as the primary, the
		// identity of this process, and whether the server was handed over to another manager.
		host = nodeplan.HostState{UsedStartPermit: host.UsedStartPermit, ColdStartID: host.ColdStartID}.Partial(errOverdue)
		host.ReleasedTo = a.hostState.ReleasedTo
	}
	// The stamp identifies the assignment and the leader's epoch at the beginning of the observation.
	stamp := a.stamp
	if a.cfg.Host == nil {
		stamp = a.nextStamp() // a witness has no host to observe, so the report itself is the observation
	}
	r := host.Report(stamp, a.assignment)
	r.Node = a.cfg.Name
	r.Incarnation = a.cfg.Incarnation
	r.Ramd = a.cfg.Version
	r.RecordFormat = state.RecordFormat
	r.UnresponsiveFor = a.unresponsiveFor()
	r.SpecFileProblem = a.specFileProblem
	r.NotStreamingFor = a.hostState.NotStreamingFor(a.assignment, time.Since(a.lastStreaming))
	r.Transfer = nodeplan.TransferReport(stamp, a.assignment, time.Since(a.lastAdvance))
	r.Lease = a.latestTimeouts.report()
	if a.action != nil {
		p := a.action.progress
		r.Activity = &state.Activity{
			Step: a.action.step, For: time.Since(a.action.started), SinceProgress: p.age(time.Now()),
			Done: p.done, Total: p.total, Rate: p.rate(time.Now()), Server: a.serverDuringAction(),
		}
	}
	// A report has one problem, so each of the following takes precedence over the previous one.
	r.Problem = a.failure.Report()
	if r.Problem != nil {
		r.Problem.RetryIn = max(0, time.Until(a.retryAt))
	}
	if a.rejection != nil {
		r.Problem = new(*a.rejection)
	}
	if overdue {
		r.Problem = &state.Problem{Code: state.CodeObservationFailed, Text: host.Failure, Attempts: 1}
	}
	if host.Server.State == pg.ServerUnknown {
		r.UnknownFor = a.activeTime() - a.lastKnown
	}
	r.Jobs = a.jobReports(time.Now())
	return r
}

var errOverdue = errors.New("the inspection of PostgreSQL and its data directory hangs: check the disks of the host")

// maxObservationAge returns how long an observation stays valid if no newer one succeeds. It is several times the
// duration of an observation on an overloaded host, and longer than the interval of the write probe.
func (a *Agent) maxObservationAge() time.Duration {
	return max(2*a.timeouts().Lease, 10*time.Second)
}

// observationOverdue reports whether Host.Observe has run for so long that its previous result is no longer valid. On a
// primary, Host.Observe may wait for a checkpoint, so a successful write probe keeps the previous result valid. The
// caller holds mu.
func (a *Agent) observationOverdue() bool {
	if a.observingSince.IsZero() {
		return false
	}
	return min(time.Since(a.observingSince), time.Since(a.lastResponse)) > a.maxObservationAge()
}

var stableHosts = state.StableEqual[nodeplan.HostState]()

// isSignificant reports whether two observations differ enough to require an immediate report.
func isSignificant(a, b nodeplan.HostState) bool {
	if !stableHosts(&a, &b) {
		return true
	}
	// stableHosts ignores WAL positions, which change all the time. The leader waits only for those of the data
	// directory, for the one at which the current synchronous_standby_names took effect, and for a few thresholds, such
	// as a standby reaching that position.
	if a.Data != b.Data || a.SyncEffectiveLSN != b.SyncEffectiveLSN {
		return true
	}
	return state.ServerCrossedThreshold(a.Server, b.Server, b.SyncEffectiveLSN)
}
