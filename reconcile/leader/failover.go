package leader

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// MonitorPrimary implements round.Driver.
func (d *driver) MonitorPrimary(rec *state.Record, next failover.NextAction) {
	d.logWaitingFor(rec, next.WaitingFor)
	if next.ProbePrimary {
		d.observer.probePrimary(d.ctx, rec, d.voters())
	}
	if next.RevokeLeases {
		d.observer.revokeLeases(d.ctx, rec, d.voters())
	}
}

// Decide implements round.Driver: it commits a decision about the primary, and pushes the new assignments to their
// nodes. It returns false if the command fails, or if an eviction (an automatic switchover) or a restart of the primary
// must wait for its preparation or its backoff. The next round then derives the decision again.
func (d *driver) Decide(rec *state.Record, decision round.Decision) (committed bool) {
	if decision.Kind == round.EvictPrimary && !d.readyToEvict(d.ctx, rec, decision) {
		return false
	}
	if decision.Kind == round.RestartPrimary && !d.mayRestart(*decision.Command.BeginStep) {
		return false
	}
	d.logDecision(rec, decision)
	if err := d.Propose(decision.Command); err != nil {
		return false
	}
	d.lastDecision = time.Now()
	d.push(decision.Assignments)
	return true
}

// readyToEvict reports whether an automatic switchover may begin now. Such a switchover may fail, and is retried with
// backoff. The first calls start the preparation in the background and return false: checkpoints on the primary, and
// then a hold of the poolers' clients.
func (l *leadership) readyToEvict(ctx context.Context, rec *state.Record, eviction round.Decision) bool {
	key := "evict/" + eviction.Command.BeginFailover.Failover.OldPrimary
	now := time.Now()
	if !l.limiter.allows(key, now) {
		return false
	}
	need := optional
	if eviction.Urgent {
		need = urgent
	}
	// An earlier planned change was aborted by a failed checkpoint or by open transactions, and its retry is not due.
	if need == optional && l.postponedFor(rec).Waits(now) {
		return false
	}
	if !l.readyToStop(ctx, rec, need) {
		return false
	}
	// The preparation takes several rounds, so the attempt is counted only now that the preparation is complete.
	return l.limiter.try(key, time.Now())
}

// mayRestart reports whether the backoff permits a restart of the primary, and counts the attempt. The agent's own backoff
// does not limit these restarts, because each one is a new assignment. A delayed restart never delays a failover:
// failover.Decide begins one as soon as that is possible.
func (l *leadership) mayRestart(restart state.BeginStep) bool {
	return l.restarts.try(changeKey(restart.Step, restart.Change), time.Now())
}

// logDecision logs a decision about the primary that is about to be proposed.
func (l *leadership) logDecision(rec *state.Record, d round.Decision) {
	log := l.cfg.Logger
	switch d.Kind {
	case round.BeginFailover:
		l.logBegin(rec, zerolog.WarnLevel, d.Command.BeginFailover)
	case round.EvictPrimary:
		l.logBegin(rec, zerolog.InfoLevel, d.Command.BeginFailover)
	case round.CompleteFailover:
		choice := d.Command.CompleteFailover
		log.Info().Uint64("term", choice.Term).Str("primary", choice.Node).
			Str("reason", choice.Decision.Decision.Reason).Msg("a new primary was chosen")
	case round.RestartPrimary:
		log.Warn().Str("node", d.Assignments[0].Node).Msg("PostgreSQL on the primary has exited; restarting it")
	case round.AdvanceSpools:
		for _, a := range d.Assignments {
			// A spool holds the WAL that ramd has confirmed for a standby which was still replaying. Only its
			// abandonment, which leaves the standby in DataCatchingUp, is logged.
			if a.Data.CatchingUp() {
				log.Warn().Str("node", a.Node).Msg("the standby cannot replay its WAL spool, and must receive that WAL again")
			}
		}
	}
}

// logBegin logs the start of a failover or switchover at the given level, or a change to the one in progress.
func (l *leadership) logBegin(rec *state.Record, level zerolog.Level, begin *state.BeginFailover) {
	f := begin.Failover
	if rec.Failover != nil {
		l.cfg.Logger.Info().Uint64("term", begin.Term).Str("phase", string(f.Phase)).Msg("continuing the " + string(f.Kind))
		return
	}
	l.cfg.Logger.WithLevel(level).Uint64("term", begin.Term+1).Str("old_primary", f.OldPrimary).
		Str("reason", f.Reason).Msg("starting a " + string(f.Kind))
}

// logWaitingFor logs the condition that a failover waits for, if it has changed.
func (l *leadership) logWaitingFor(rec *state.Record, reason string) {
	switch {
	case reason == "", reason == l.waitingFor:
	case rec.Failover != nil && rec.Failover.Kind == state.KindSwitchover:
		l.cfg.Logger.Info().Str("waiting_for", reason).Msg("the switchover cannot promote a standby yet")
	default:
		l.cfg.Logger.Warn().Str("waiting_for", reason).Msg("the cluster has no working primary, and no standby can be promoted yet")
	}
	l.waitingFor = reason
}

// voters returns the names of the voters of the Raft group.
func (l *leadership) voters() []string {
	var names []string
	for _, m := range l.cfg.Group.Members() {
		if m.Voter {
			names = append(names, m.Name)
		}
	}
	return names
}

// Limits of the time between two checks for a failure of the primary.
const (
	minFailureCheck = 10 * time.Millisecond
	maxFailureCheck = 10 * time.Second
)

// untilFailureCheck returns the time until a missing heartbeat, or the duration of a failover, may lead to another
// decision. Run starts a round after that time, unless an event starts one earlier.
func (l *leadership) untilFailureCheck() time.Duration {
	rec := l.cfg.Store.Record()
	if l.cfg.Peers == nil || rec.Spec == nil || rec.Pause != nil {
		return maxFailureCheck // no heartbeats are monitored, or no failover can begin
	}
	detect := rec.Spec.Failover.Detect.Std()
	// In PhaseTransfer, the next primary fetches WAL from another node or the archive.
	if rec.Failover != nil && rec.Failover.Phase == state.PhaseTransfer {
		return minFailureCheck // a report with only a new WAL position does not wake the leader
	}
	if rec.Failover != nil {
		return max(minFailureCheck, detect/10)
	}
	if rec.Primary == "" {
		return maxFailureCheck
	}
	silent, _ := l.cfg.Peers.LastHeartbeat(rec.Primary)
	switch {
	case silent <= liveness.ProbeAfter(detect):
		return maxFailureCheck // Peers calls Wake when the heartbeat is overdue
	case silent <= detect:
		// Check again just after the silence has exceeded failover.detect.
		return max(minFailureCheck, detect-silent+time.Millisecond)
	}
	return max(minFailureCheck, detect/10)
}
