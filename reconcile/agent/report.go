package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// reportLoop sends a report to the leader when something has changed, and at every interval.
// The first report follows the first observation. When nothing changes, the sync loop triggers
// the reports, so that the process wakes up once for both.
func (a *Agent) reportLoop(ctx context.Context) error {
	interval := a.cfg.Interval
	if a.cfg.Host != nil {
		interval += interval / 4 // longer than that of the sync loop, which triggers most reports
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
			a.cfg.Logger.Debug().Err(err).Msg("no leader accepted the report of this node; it will be sent again")
			select {
			case <-ctx.Done():
				return nil
			case <-a.newLeaderSignal: // it needs a report of every node before it decides
			case <-time.After(reportRetryDelay):
			}
		default:
			a.follow(reply)
			a.updateJob(ctx, reply.Job)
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

// sendReport sends one report and returns the reply.
func (a *Agent) sendReport(ctx context.Context) (Instructions, error) {
	ctx, cancel := context.WithTimeout(ctx, max(2*time.Second, a.cfg.Interval))
	defer cancel()
	a.mu.Lock()
	a.lastReport = time.Now()
	a.mu.Unlock()
	return a.cfg.Leader.Report(ctx, a.CurrentReport())
}

// CurrentReport returns the report that would be sent now.
func (a *Agent) CurrentReport() state.Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	l := a.hostState
	overdue := a.observationOverdue()
	if overdue {
		l = nodeplan.HostState{UsedStartPermit: l.UsedStartPermit}.Partial(errOverdue)
		l.ReleasedTo = a.hostState.ReleasedTo
	}
	r := state.Report{
		Node: a.cfg.Name, Incarnation: a.cfg.Incarnation, Ramd: a.cfg.Version, RecordFormat: state.RecordFormat,
		Serial: a.assignment.Serial, AppliedSerial: l.AppliedSerial,
		Data: l.Data, Server: l.Server, UsedStartPermit: l.UsedStartPermit, SyncEffectiveLSN: l.SyncEffectiveLSN,
		UnresponsiveFor: a.unresponsiveFor(), NotStreamingFor: a.notStreamingFor(time.Now()),
		WrittenSerial: l.WrittenSerial, LoadedSerial: l.LoadedSerial, StartedSerial: l.StartedSerial,
		Drift: l.Drift, KeptDrift: l.KeptDrift, Rejected: l.Rejected, PromotedByHand: l.PromotedByHand, SpecFileProblem: a.specFileProblem, ReleasedTo: l.ReleasedTo,
		Retired: a.hasObserved && a.assignment.Role == state.RoleRetired && l.Data.State == pg.DirAbsent && l.Server.State == pg.ServerStopped,
	}
	if a.action != nil {
		r.Activity = &state.Activity{
			Step: a.action.step, Done: a.action.done, Total: a.action.total, For: time.Since(a.action.started),
		}
	}
	r.Problem = a.failure.problem(time.Now())
	if overdue {
		r.Problem = &state.Problem{Text: l.Failure, Attempts: 1}
	}
	if l.Server.State == pg.ServerUnknown {
		r.UnknownFor = a.activeTime() - a.lastKnown
	}
	r.Job = a.jobReport(time.Now())
	if a.cfg.AddToReport != nil {
		a.cfg.AddToReport(&r)
	}
	return r
}

var errOverdue = errors.New("the inspection of PostgreSQL and its data directory hangs: check the disks of the host")

// maxObservationAge is how long an observation is reported while no newer one can be made. It is several times what
// an observation takes on an overloaded host, and more than the interval of the write probe.
func (a *Agent) maxObservationAge() time.Duration {
	return max(2*a.cfg.Timeouts().Lease, 10*time.Second)
}

// observationOverdue reports whether Host.Observe has run for so long that its previous result is no longer valid. On
// a primary it may wait for a checkpoint, so an answer to the write probe keeps that result valid. The caller holds mu.
func (a *Agent) observationOverdue() bool {
	if a.observingSince.IsZero() {
		return false
	}
	return min(time.Since(a.observingSince), time.Since(a.lastAnswer)) > a.maxObservationAge()
}

// isSignificant reports whether two observations differ in more than WAL positions.
func isSignificant(a, b nodeplan.HostState) bool {
	return a.Data != b.Data || a.Server.State != b.Server.State || a.Server.KillingOrphans != b.Server.KillingOrphans || a.Server.Recovery != b.Server.Recovery ||
		a.Server.Crashes != b.Server.Crashes || (a.Server.CrashRecoveryFor > 0) != (b.Server.CrashRecoveryFor > 0) ||
		a.Server.Receiver.Streaming() != b.Server.Receiver.Streaming() ||
		a.Server.ReplayPending != b.Server.ReplayPending || a.Server.DamagedUpTo != b.Server.DamagedUpTo ||
		a.Server.AllWALRead != b.Server.AllWALRead || (a.Server.Receiver == nil) != (b.Server.Receiver == nil) ||
		a.UsedStartPermit != b.UsedStartPermit || a.SyncEffectiveLSN != b.SyncEffectiveLSN || hasFollowerBehind(a) != hasFollowerBehind(b) ||
		a.WrittenSerial != b.WrittenSerial || a.LoadedSerial != b.LoadedSerial || a.StartedSerial != b.StartedSerial || a.AppliedSerial != b.AppliedSerial ||
		a.TakeOverFailed != b.TakeOverFailed || a.ReleasedTo != b.ReleasedTo || a.ReleaseFailed != b.ReleaseFailed ||
		(a.PromotedByHand == nil) != (b.PromotedByHand == nil) || len(a.Drift) != len(b.Drift) || len(a.KeptDrift) != len(b.KeptDrift) || !a.Rejected.Equal(b.Rejected) || len(a.Server.PendingRestart) != len(b.Server.PendingRestart) ||
		len(a.Server.Slots) != len(b.Server.Slots) || len(a.Server.LogicalSlots) != len(b.Server.LogicalSlots) || len(a.Server.Senders) != len(b.Server.Senders)
}

// hasFollowerBehind reports whether a standby has yet to receive WAL that was written before
// the current sync set took effect. The leader waits for that.
func hasFollowerBehind(l nodeplan.HostState) bool {
	return l.SyncEffectiveLSN != 0 && slices.ContainsFunc(l.Server.Senders, func(s pg.WALSender) bool { return s.FlushLSN < l.SyncEffectiveLSN })
}
