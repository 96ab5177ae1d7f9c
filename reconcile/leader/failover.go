package leader

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

// handleFailover checks the primary and commits the next decision of a failover, if there is one. It reports whether it
// should be called again immediately.
func (l *leadership) handleFailover(ctx context.Context) (more bool) {
	rec := l.cfg.Store.Record()
	if !rec.Formed() || rec.Spec == nil {
		return false
	}
	next := failover.Decide(rec, l.Observed())
	l.logWaitingFor(rec, next.WaitingFor)
	if next.ProbePrimary {
		l.observer.probePrimary(ctx, rec, l.voters())
	}
	if next.RevokeLeases {
		l.observer.revokeLeases(ctx, rec, l.voters())
	}
	switch {
	case next.Begin != nil:
		return l.beginFailover(ctx, zerolog.WarnLevel, next.Begin)
	case next.Complete != nil:
		l.cfg.Logger.Info().Uint64("term", next.Complete.Term).Str("primary", next.Complete.Node).
			Str("reason", next.Complete.Decision.Decision.Reason).Msg("a new primary was chosen")
		return l.commitDecision(ctx, state.Command{CompleteFailover: next.Complete}, next.Complete.Assignments)
	case next.Evict != nil:
		// The primary works, but must be replaced, for example because its disk is full. Such an automatic switchover
		// may fail, and is retried with backoff.
		key := "evict/" + next.Evict.Failover.OldPrimary
		now := time.Now()
		mayTry := l.limiter.allows(key, now) && (next.Urgent || !l.postponedFor(rec).Waits(now))
		need := optional
		if next.Urgent {
			need = urgent
		}
		// The preparation takes several rounds, so the attempt is counted only when it is complete.
		if mayTry && l.readyToStop(ctx, rec, need) && l.limiter.try(key, time.Now()) {
			return l.beginFailover(ctx, zerolog.InfoLevel, next.Evict)
		}
	case next.Restart != nil:
		l.restartPrimary(ctx, next.Restart)
	case next.Spools != nil:
		// A spool holds the WAL that ramd confirms for a standby which is still replaying after a failover.
		return l.advanceSpools(ctx, next.Spools)
	}
	return false
}

// beginFailover commits the start of a failover or switchover, or a change to the one in progress.
func (l *leadership) beginFailover(ctx context.Context, level zerolog.Level, begin *state.BeginFailover) (committed bool) {
	if f := begin.Failover; l.cfg.Store.Record().Failover != nil {
		l.cfg.Logger.Info().Uint64("term", begin.Term).Str("phase", string(f.Phase)).Msg("continuing the " + string(f.Kind))
	} else {
		l.cfg.Logger.WithLevel(level).Uint64("term", begin.Term+1).Str("old_primary", f.OldPrimary).
			Str("reason", f.Reason).Msg("starting a " + string(f.Kind))
	}
	return l.commitDecision(ctx, state.Command{BeginFailover: begin}, begin.Assignments)
}

// commitDecision commits a decision about the primary, and pushes the new assignments.
func (l *leadership) commitDecision(ctx context.Context, cmd state.Command, assignments []state.Assignment) (committed bool) {
	if err := l.propose(ctx, cmd); err != nil {
		l.logError(ctx, "deciding about the primary", err)
		return false
	}
	l.lastDecision = time.Now()
	l.push(assignments)
	return true
}

// restartPrimary requests a restart of the primary in the same term. The agent's backoff does not limit these restarts,
// because each one is a new assignment. A delayed restart never delays a failover: failover.Decide begins one as soon
// as it is possible.
func (l *leadership) restartPrimary(ctx context.Context, change *state.StateChange) {
	node := change.Assignments[0].Node
	step := "revive/" + node
	if !l.restarts.try(changeKey(step, *change), time.Now()) {
		return
	}
	l.cfg.Logger.Warn().Str("node", node).Msg("PostgreSQL on the primary has exited; restarting it")
	l.commitDecision(ctx, state.Command{BeginStep: &state.BeginStep{Step: step, Change: *change}}, change.Assignments)
}

// advanceSpools commits the next state of spools.
func (l *leadership) advanceSpools(ctx context.Context, change *state.StateChange) (committed bool) {
	for _, a := range change.Assignments {
		if a.Data.CatchingUp() {
			// The spool, in which ramd has received WAL for the standby, was abandoned.
			l.cfg.Logger.Warn().Str("node", a.Node).
				Msg("the standby cannot replay its WAL spool, and must receive that WAL again")
		}
	}
	return l.commitDecision(ctx, state.Command{BeginStep: &state.BeginStep{Step: "spool", Change: *change}}, change.Assignments)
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
// decision.
func (l *leadership) untilFailureCheck() time.Duration {
	rec := l.cfg.Store.Record()
	if l.cfg.Peers == nil || rec.Spec == nil || rec.Pause != nil {
		return maxFailureCheck
	}
	detect := rec.Spec.Failover.Detect.Std()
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

// improveLeader transfers the Raft leadership if another voter would be a better leader.
func (l *leadership) improveLeader(ctx context.Context) {
	rec := l.cfg.Store.Record()
	if l.preparing != nil { // a planned change is about to begin
		return
	}
	if rec.Spec == nil || rec.Pause != nil {
		return
	}
	to, reason := l.nextLeader(rec, l.Observed())
	if to == "" || !l.limiter.try("transfer leadership", time.Now()) {
		return
	}
	l.cfg.Logger.Info().Str("to", to).Str("reason", reason).Msg("transferring the Raft leadership")
	if err := l.cfg.Group.TransferLeadership(ctx, to); err != nil && ctx.Err() == nil {
		l.cfg.Logger.Warn().Err(err).Str("to", to).Msg("could not transfer the Raft leadership; retrying")
	}
}

// nextLeader returns the voter to which the leadership should move now, or an empty string. A move that only prepares
// for a failure waits until the cluster is idle.
func (l *leadership) nextLeader(rec *state.Record, obs state.Observed) (to, reason string) {
	to = failover.BetterLeader(rec, obs)
	if to == "" {
		return "", ""
	}
	if !obs.Nodes[to].HasReceived(rec.Assignments[to]) {
		// A primary that has just failed still counts as reachable. Raft accepts no command until a transfer to it has
		// timed out, which would delay the end of the failover.
		return "", ""
	}
	if obs.PoorlyConnected(rec, l.cfg.Name) {
		return to, "the network of this node loses or delays packets"
	}
	// A run that only waits for a maintenance window counts as idle.
	idle := (rec.Run == nil || rec.Run.Window != nil) && l.ReadyToDecide()
	if !idle && !failover.MustLeaveZone(rec, obs) {
		return "", ""
	}
	if readiness.APIIsBlocked(obs, l.cfg.Name) {
		return to, "the other nodes cannot connect to the API port of this node"
	}
	return to, "that node is further from the primary"
}
