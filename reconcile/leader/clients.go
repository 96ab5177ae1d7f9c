package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// Poolers controls the connection poolers of all nodes. The methods are best-effort: held clients resume automatically
// when there is a new primary, or after a timeout.
type Poolers interface {
	// Hold pauses all clients. It returns when no transaction is open. After hold_timeout, it returns the transactions
	// that are still open.
	Hold(ctx context.Context) []pooling.OpenTransaction
	// Resume resumes all clients after the change was aborted.
	Resume(ctx context.Context)
}

func (l *Leader) hasPoolers(rec *state.Record) bool {
	return l.cfg.Poolers != nil && rec.Spec != nil && rec.Spec.Pooler != nil
}

// endOrphanedHold resumes clients that are held although no change is pending: the leader that held them was lost, or
// their ramd missed the abort. If a change has begun, the clients resume automatically when the change completes.
func (l *leadership) endOrphanedHold(ctx context.Context, rec *state.Record, obs state.Observed) {
	if !anyClientsHeld(obs) || l.cfg.Poolers == nil {
		return
	}
	changePending := l.preparing != nil || changingPrimary(rec, obs)
	if changePending || time.Since(l.resumedAt) < resumeInterval {
		return
	}
	l.resumedAt = time.Now()
	l.resumeClients(ctx)
}

// anyClientsHeld reports whether a pooler or the hook of a reachable node holds its clients.
func anyClientsHeld(obs state.Observed) bool {
	for _, view := range obs.Nodes {
		if !view.Reachable {
			continue
		}
		for _, pooler := range []*state.PoolerReport{view.Report.Pooler, view.Report.ReadPooler} {
			if pooler != nil && pooler.Held {
				return true
			}
		}
		if hook := view.Report.PoolerHook; hook != nil && hook.Held {
			return true
		}
	}
	return false
}

// resumeInterval is the time allowed for nodes to report that their clients have resumed.
const resumeInterval = 2 * time.Second

// changingPrimary reports whether the primary is being replaced or restarted.
func changingPrimary(rec *state.Record, obs state.Observed) bool {
	primary := obs.Nodes[rec.Primary]
	writable := primary.Running() && !primary.Report.Server.Recovery
	restarts := primary.Report.AwaitsRestart(rec.Assignments[rec.Primary])
	operationPausesWrites := rec.Failover != nil || majorupgrade.PausesWrites(rec)
	return operationPausesWrites || !writable || restarts
}

func (l *leadership) resumeClients(ctx context.Context) {
	l.calls.Go(func() {
		l.holdMu.Lock()
		defer l.holdMu.Unlock()
		l.cfg.Poolers.Resume(ctx)
	})
}
