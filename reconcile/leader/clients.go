package leader

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// Poolers controls the connection poolers of all nodes. The methods are best-effort: held clients resume automatically
// when there is a new primary, or after a timeout.
type Poolers interface {
	// CheckpointPrimary runs a checkpoint on the primary before clients are held, so that the shutdown checkpoint is
	// short. It has its own timeout.
	CheckpointPrimary(ctx context.Context)
	// Hold pauses all clients. It returns when no transaction is open. After hold_timeout, it returns the transactions
	// that are still open.
	Hold(ctx context.Context) []pooling.OpenTransaction
	// Resume resumes all clients after the change was aborted.
	Resume(ctx context.Context)
}

// PrepareChange runs the checkpoint for an operator's planned change of the primary, before clients are held. Until
// done is called, this node does not transfer its leadership; otherwise the change could not be committed, and clients
// would be held needlessly.
func (l *Leader) PrepareChange(ctx context.Context) (done func()) {
	l.holds.Add(1)
	if l.hasPoolers(l.cfg.Store.Record()) {
		l.cfg.Poolers.CheckpointPrimary(ctx)
	}
	return func() { l.holds.Add(-1) }
}

// HoldClients holds all clients for the change that PrepareChange has prepared. If transactions remain open and the
// spec requires an abort in that case, it resumes the clients and returns the reason.
func (l *Leader) HoldClients(ctx context.Context) (blocker string) {
	rec := l.cfg.Store.Record()
	if !l.hasPoolers(rec) {
		return ""
	}
	if blocker = pooling.AbortReason(*rec.Spec.Pooler, rec.Primary, l.cfg.Poolers.Hold(ctx)); blocker != "" {
		l.ResumeClients(context.WithoutCancel(ctx))
	}
	return blocker
}

// ResumeClients resumes clients after a change was aborted. If another change has begun meanwhile, they stay held.
func (l *Leader) ResumeClients(ctx context.Context) {
	if rec := l.cfg.Store.Record(); l.hasPoolers(rec) && rec.Failover == nil {
		l.cfg.Poolers.Resume(ctx)
	}
}

func (l *Leader) hasPoolers(rec *state.Record) bool {
	return l.cfg.Poolers != nil && rec.Spec != nil && rec.Spec.Pooler != nil
}

// clientsHeld reports whether a planned change of the primary may begin. If the checkpoint or the hold is still needed,
// clientsHeld starts it in the background and returns false; the loop is woken when the call completes. The loop must
// not block, because the primary may fail or the change may be withdrawn in the meantime. An urgent change terminates
// long transactions regardless of the spec. Other changes may be postponed.
func (l *leadership) clientsHeld(ctx context.Context, rec *state.Record, urgent bool) bool {
	if !l.hasPoolers(rec) {
		return true
	}
	l.changeWanted = true
	if l.checkpoint == nil {
		l.checkpoint = l.callPoolers(func() { l.cfg.Poolers.CheckpointPrimary(ctx) })
	}
	if l.held == nil && finished(l.checkpoint) {
		l.held = l.callPoolers(func() {
			l.holdMu.Lock()
			defer l.holdMu.Unlock()
			l.open = l.cfg.Poolers.Hold(ctx)
		})
	}
	if !finished(l.held) {
		return false
	}
	l.checkpoint, l.held = nil, nil
	if blocker := pooling.AbortReason(*rec.Spec.Pooler, rec.Primary, l.open); blocker != "" && !urgent {
		l.resumeClients(ctx)
		l.postpone(ctx, rec, blocker)
		return false
	}
	l.postponed.Store(nil)
	return true
}

// callPoolers runs call in the background. When call returns, the channel is closed and the loop is woken.
func (l *leadership) callPoolers(call func()) <-chan struct{} {
	done := make(chan struct{})
	l.calls.Go(func() {
		call()
		close(done)
		l.Wake()
	})
	return done
}

// finished reports whether a call of callPoolers has returned. A nil channel is a call that has not begun.
func finished(call <-chan struct{}) bool {
	select {
	case <-call:
		return true
	default:
		return false
	}
}

// endUnusedHold resumes clients if the change for which they are held was not requested in this round. They stay held
// if an operator has begun another change.
func (l *leadership) endUnusedHold(ctx context.Context) {
	if l.changeWanted || !finished(l.checkpoint) || l.held != nil && !finished(l.held) {
		return
	}
	held := l.held != nil
	l.checkpoint, l.held = nil, nil
	if held && l.holds.Load() == 0 && l.cfg.Store.Record().Failover == nil {
		l.resumeClients(ctx)
	}
}

// endOrphanedHold resumes clients that are held although no change is pending: the leader that held them was lost, or
// their ramd missed the abort. If a change has begun, the clients resume automatically when the change completes.
func (l *leadership) endOrphanedHold(ctx context.Context, rec *state.Record, obs state.Observed) {
	held := false
	for _, v := range obs.Nodes {
		for _, p := range []*state.PoolerReport{v.Report.Pooler, v.Report.ReadPooler} {
			held = held || v.Reachable && p != nil && p.Held
		}
		held = held || v.Reachable && v.Report.PoolerHook != nil && v.Report.PoolerHook.Held
	}
	if !held || l.cfg.Poolers == nil || l.checkpoint != nil || l.holds.Load() > 0 || changingPrimary(rec, obs) ||
		time.Since(l.resumedAt) < resumeInterval {
		return
	}
	l.resumedAt = time.Now()
	l.resumeClients(ctx)
}

// resumeInterval is the time allowed for nodes to report that their clients have resumed.
const resumeInterval = 2 * time.Second

// changingPrimary reports whether the primary is being replaced or restarted.
func changingPrimary(rec *state.Record, obs state.Observed) bool {
	primary := obs.Nodes[rec.Primary]
	return rec.Failover != nil || majorupgrade.PausesWrites(rec) || !primary.Running() || primary.Report.Server.Recovery ||
		primary.Report.AwaitsRestart(rec.Assignments[rec.Primary])
}

func (l *leadership) resumeClients(ctx context.Context) {
	l.calls.Go(func() {
		l.holdMu.Lock()
		defer l.holdMu.Unlock()
		l.cfg.Poolers.Resume(ctx)
	})
}

// stopsPrimary reports whether a step closes the primary's connections.
func stopsPrimary(rec *state.Record, step reconcile.Step) bool {
	converts := slices.ContainsFunc(step.Change().Assignments, func(a state.Assignment) bool {
		return a.Upgrade() != nil && a.Upgrade().Stage == state.UpgradeConvert
	})
	return converts || step.Change().BeginFailover != nil || step.Kind == state.StepRestart && step.Node == rec.Primary
}
