package leader

import (
	"context"
	"slices"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// necessity determines which obstacles postpone a planned stop of the primary.
type necessity int

const (
	// optional stops are postponed by a failed checkpoint and, if the spec requires it, by open transactions.
	optional necessity = iota
	// remedial stops may be the remedy for a server that cannot checkpoint, so only open transactions postpone them.
	remedial
	// urgent stops are never postponed. They still wait for the checkpoints, because a shutdown would first complete
	// the one in progress, and the lease would expire meanwhile.
	urgent
)

// preparation is the work that precedes a planned stop of the primary: checkpoints, and then a hold of the poolers'
// clients. It revokes nothing, so it can be abandoned at any time.
type preparation struct {
	// checkpointed is closed when the checkpoints have ended, after which checkpointErr is valid.
	checkpointed     <-chan struct{}
	checkpointErr    error
	cancelCheckpoint context.CancelFunc
	// held is closed when all clients are held, after which open is valid. It is nil until the hold begins.
	held <-chan struct{}
	open []pooling.OpenTransaction
}

// readyToStop reports whether a planned stop of the primary may begin. If the checkpoints or the hold are still needed,
// it starts them in the background and returns false; the loop is woken when they complete. The loop must not block,
// because the primary may fail or the change may be withdrawn in the meantime.
func (l *leadership) readyToStop(ctx context.Context, rec *state.Record, need necessity) bool {
	l.changeWanted = true
	if l.preparing == nil {
		l.preparing = l.beginPreparation(ctx, rec.Primary)
	}
	p := l.preparing
	if !finished(p.checkpointed) {
		if !l.Observed().Nodes[rec.Primary].Reachable {
			// The checkpoints of an unreachable primary are not awaited.
			p.cancelCheckpoint()
		}
		return false
	}
	// A hold of the clients may have begun under a stronger need. Dropping the preparation then would leave them held.
	if p.checkpointErr != nil && need == optional && p.held == nil {
		l.preparing = nil
		l.postpone(ctx, rec, failedCheckpoint, p.checkpointErr.Error())
		return false
	}
	if l.hasPoolers(rec) && !l.clientsHeld(ctx, rec, need) {
		return false
	}
	l.preparing = nil
	l.postponed.Store(nil)
	return true
}

func (l *leadership) beginPreparation(ctx context.Context, primary string) *preparation {
	ctx, cancel := context.WithCancel(ctx)
	p := &preparation{cancelCheckpoint: cancel}
	p.checkpointed = l.inBackground(func() {
		defer cancel()
		if l.cfg.PrepareShutdown != nil {
			p.checkpointErr = l.cfg.PrepareShutdown(ctx, primary)
		}
	})
	return p
}

// clientsHeld is the part of readyToStop that concerns poolers. It starts the hold, and reports whether it has
// completed and the stop may begin. If open transactions forbid the stop, it resumes the clients and postpones the
// change.
func (l *leadership) clientsHeld(ctx context.Context, rec *state.Record, need necessity) bool {
	p := l.preparing
	if p.held == nil {
		p.held = l.inBackground(func() {
			l.holdMu.Lock()
			defer l.holdMu.Unlock()
			p.open = l.cfg.Poolers.Hold(ctx)
		})
	}
	if !finished(p.held) {
		return false
	}
	blocker := pooling.AbortReason(*rec.Spec.Pooler, rec.Primary, p.open)
	if blocker == "" || need == urgent {
		return true
	}
	l.preparing = nil
	l.resumeClients(ctx)
	l.postpone(ctx, rec, openTransactions, blocker)
	return false
}

// inBackground runs call in the background. When call returns, the channel is closed and the loop is woken.
func (l *leadership) inBackground(call func()) <-chan struct{} {
	done := make(chan struct{})
	l.calls.Go(func() {
		call()
		close(done)
		l.Wake()
	})
	return done
}

// finished reports whether a call of inBackground has returned.
func finished(call <-chan struct{}) bool {
	select {
	case <-call:
		return true
	default:
		return false
	}
}

// endUnusedPreparation abandons the preparation of a change that was not requested in this round.
func (l *leadership) endUnusedPreparation(ctx context.Context) {
	p := l.preparing
	if p == nil || l.changeWanted {
		return
	}
	holds := p.held != nil
	if holds && !finished(p.held) {
		return // the clients can be resumed only afterwards
	}
	p.cancelCheckpoint()
	l.preparing = nil
	// In a failover, the clients resume when there is a new primary.
	if holds && l.cfg.Store.Record().Failover == nil {
		l.resumeClients(ctx)
	}
}

// stopsPrimary reports whether a step closes the primary's connections and, if so, how necessary that is.
func stopsPrimary(rec *state.Record, step planner.Step) (need necessity, stops bool) {
	change := step.Change()
	converts := slices.ContainsFunc(change.Assignments, func(a state.Assignment) bool {
		return a.Upgrade() != nil && a.Upgrade().Stage == state.UpgradeConvert
	})
	replaces := change.BeginFailover != nil
	restarts := step.Kind == state.StepRestart && step.Node == rec.Primary
	switch {
	case replaces && change.BeginFailover.Failover.Kind == state.KindFailover: // the rollback of a major upgrade
		return remedial, true
	case restarts && operatorRestarts(rec):
		return remedial, true
	}
	return optional, converts || replaces || restarts
}

// operatorRestarts reports whether an operator has requested a restart of the primary.
func operatorRestarts(rec *state.Record) bool {
	request := rec.Requests[rec.Primary]
	return request.Restart && request.RestartFor == 0
}
