package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// Poolers are the connection poolers of all nodes. Clients go on by themselves when there is a new primary, and after some time
// in any case. So nothing here has to succeed.
type Poolers interface {
	// CheckpointPrimary has the primary do a checkpoint while clients work. Its shutdown does another one, which is short then. It
	// returns after some time in any case.
	CheckpointPrimary(ctx context.Context)
	// Hold has all clients wait. It returns when no transaction runs any more, or after the time that the spec gives them, with
	// those that still run.
	Hold(ctx context.Context) []pooling.OpenTransaction
	// Resume lets all clients go on, because the change does not take place.
	Resume(ctx context.Context)
}

// PrepareChange has the primary do what would take long while clients wait for the change that an operator has asked for. Until done
// is called, this node gives the leadership to no other: the change could not be committed, and clients would wait in vain.
func (l *Leader) PrepareChange(ctx context.Context) (done func()) {
	l.holds.Add(1)
	if l.hasPoolers(l.cfg.Store.Record()) {
		l.cfg.Poolers.CheckpointPrimary(ctx)
	}
	return func() { l.holds.Add(-1) }
}

// HoldClients has all clients wait for the change that PrepareChange has prepared. If the spec wants the change given up because of
// transactions that do not end, it lets all clients go on and returns the reason.
func (l *Leader) HoldClients(ctx context.Context) (whyNot string) {
	rec := l.cfg.Store.Record()
	if !l.hasPoolers(rec) {
		return ""
	}
	if whyNot = pooling.WhyGiveUp(*rec.Spec.Pooler, rec.Primary, l.cfg.Poolers.Hold(ctx)); whyNot != "" {
		l.ResumeClients(context.WithoutCancel(ctx))
	}
	return whyNot
}

// ResumeClients lets clients go on, because the change does not take place. If another one has begun meanwhile, they wait for that.
func (l *Leader) ResumeClients(ctx context.Context) {
	if rec := l.cfg.Store.Record(); l.hasPoolers(rec) && rec.Failover == nil {
		l.cfg.Poolers.Resume(ctx)
	}
}

func (l *Leader) hasPoolers(rec *state.Record) bool {
	return l.cfg.Poolers != nil && rec.Spec != nil && rec.Spec.Pooler != nil
}

// clientsHeld reports whether a planned change of the primary may begin. If the primary has to do a checkpoint first, or clients have
// to be held, it has that done and returns false. The loop does not wait for it, since the primary may fail meanwhile or the change may
// be given up, and is woken afterwards. An urgent change ends transactions that take too long, whatever the spec says. Others may be
// postponed.
func (l *leadership) clientsHeld(ctx context.Context, rec *state.Record, urgent bool) bool {
	if !l.hasPoolers(rec) {
		return true
	}
	l.changeWanted = true
	if l.checkpoint == nil {
		l.checkpoint = l.callPoolers(func() { l.cfg.Poolers.CheckpointPrimary(ctx) })
	}
	if l.held == nil && ended(l.checkpoint) {
		l.held = l.callPoolers(func() {
			l.tellClients.Lock()
			defer l.tellClients.Unlock()
			l.open = l.cfg.Poolers.Hold(ctx)
		})
	}
	if !ended(l.held) {
		return false
	}
	l.checkpoint, l.held = nil, nil
	if whyNot := pooling.WhyGiveUp(*rec.Spec.Pooler, rec.Primary, l.open); whyNot != "" && !urgent {
		l.resumeClients(ctx)
		l.postpone(ctx, rec, whyNot)
		return false
	}
	l.postponed.Store(nil)
	return true
}

// callPoolers has a call done while the loop goes on. The result is closed when the call has ended, and the loop is woken.
func (l *leadership) callPoolers(call func()) <-chan struct{} {
	done := make(chan struct{})
	l.calls.Go(func() {
		call()
		close(done)
		l.Wake()
	})
	return done
}

// ended reports whether a call has ended. One that has not begun is nil.
func ended(call <-chan struct{}) bool {
	select {
	case <-call:
		return true
	default:
		return false
	}
}

// endUnusedHold lets clients go on if the change for which they wait was not about to begin in this round, because it is not wanted any
// more. They go on waiting if an operator has another change begin.
func (l *leadership) endUnusedHold(ctx context.Context) {
	if l.changeWanted || !ended(l.checkpoint) || l.held != nil && !ended(l.held) {
		return
	}
	held := l.held != nil
	l.checkpoint, l.held = nil, nil
	if held && l.holds.Load() == 0 && l.cfg.Store.Record().Failover == nil {
		l.resumeClients(ctx)
	}
}

// endForgottenHold lets clients go on that wait although no change is about to begin: the leader that has held them was lost, or
// their ramd did not hear that the change was given up. If a change has begun, they go on by themselves when it is complete.
func (l *leadership) endForgottenHold(ctx context.Context, rec *state.Record, obs state.Observed) {
	held := false
	for _, v := range obs.Nodes {
		for _, p := range []*state.PoolerReport{v.Report.Pooler, v.Report.ReadPooler} {
			held = held || v.Reachable && p != nil && p.Held
		}
		held = held || v.Reachable && v.Report.PoolerHook != nil && v.Report.PoolerHook.Held
	}
	if !held || l.cfg.Poolers == nil || l.checkpoint != nil || l.holds.Load() > 0 || changingPrimary(rec, obs) || time.Since(l.resumedAt) < resumeInterval {
		return
	}
	l.resumedAt = time.Now()
	l.resumeClients(ctx)
}

// resumeInterval is the time in which the nodes report that their clients have gone on.
const resumeInterval = 2 * time.Second

// changingPrimary reports whether the primary is being replaced or restarted.
func changingPrimary(rec *state.Record, obs state.Observed) bool {
	primary := obs.Nodes[rec.Primary]
	return rec.Failover != nil || !primary.Running() || primary.Report.Server.Recovery || primary.Report.StartedSerial < rec.Assignments[rec.Primary].Restart
}

func (l *leadership) resumeClients(ctx context.Context) {
	l.calls.Go(func() {
		l.tellClients.Lock()
		defer l.tellClients.Unlock()
		l.cfg.Poolers.Resume(ctx)
	})
}

// stopsPrimary reports whether a step ends the connections of the primary.
func stopsPrimary(rec *state.Record, step reconcile.Step) bool {
	return step.Change().BeginFailover != nil || step.Kind == state.StepRestart && step.Node == rec.Primary
}
