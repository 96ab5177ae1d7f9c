package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/pooling"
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
	held := false
	for _, v := range obs.Nodes {
		for _, p := range []*state.PoolerReport{v.Report.Pooler, v.Report.ReadPooler} {
			held = held || v.Reachable && p != nil && p.Held
		}
		held = held || v.Reachable && v.Report.PoolerHook != nil && v.Report.PoolerHook.Held
	}
	if !held || l.cfg.Poolers == nil || l.preparing != nil || changingPrimary(rec, obs) ||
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
