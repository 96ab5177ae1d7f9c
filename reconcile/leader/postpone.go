package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Each attempt at a planned change of the primary holds clients for up to hold_timeout, so retries use a long backoff.
const (
	firstPostponement = 30 * time.Second
	maxPostponement   = 10 * time.Minute
)

// obstacle is the cause of a postponement.
type obstacle int

const (
	openTransactions obstacle = iota
	failedCheckpoint
)

// postponement records why a planned change was aborted, and the revision and term to which that applies.
type postponement struct {
	state.Postponed
	revision, term uint64
	cause          obstacle
}

// postponedFor returns why planned changes of the primary must wait, or nil. Changes that an operator requests are
// exempt. A postponement expires if the change is not retried in time, because the next change is then unrelated.
func (l *Leader) postponedFor(rec *state.Record) *state.Postponed {
	p := l.postponed.Load()
	if p == nil {
		return nil
	}
	superseded := p.revision != rec.Revision || p.term != rec.Term
	expired := time.Since(p.Until) > maxPostponement
	if superseded || expired {
		return nil
	}
	// Open transactions postpone a change only while the spec forbids terminating them.
	protectsTransactions := l.hasPoolers(rec) && rec.Spec.Pooler.HoldTimeoutAction == spec.HoldFail
	if p.cause == openTransactions && !protectsTransactions {
		return nil
	}
	if p.cause == failedCheckpoint && operatorRestarts(rec) {
		return nil // the restart may be the remedy
	}
	return &p.Postponed
}

// postpone delays planned changes of the primary, with a backoff that grows until such a change begins. Only the first
// postponement records an event.
func (l *leadership) postpone(ctx context.Context, rec *state.Record, cause obstacle, reason string) {
	now := time.Now()
	pause := firstPostponement
	before := l.postponedFor(rec)
	// An earlier postponement has recorded the event, unless it had no duration.
	reported := before != nil && before.Until.After(before.At)
	retried := !switchover.Preparing(rec)
	switch {
	case !retried:
		// An immediate switchover ends with the reason as its outcome, and delays no other change.
		pause = 0
	case reported:
		// The pause doubles.
		pause = backoff.Delay(before.Until.Sub(before.At), maxPostponement, 1)
	}
	next := &postponement{state.Postponed{At: now, Until: now.Add(pause), Reason: reason}, rec.Revision, rec.Term, cause}
	l.postponed.Store(next)
	l.cfg.Logger.Warn().Str("primary", rec.Primary).Str("reason", reason).Time("again",
		next.Until).Msg("a planned change of the primary was aborted")
	l.Wake()
	if reported || !retried {
		return
	}
	err := l.propose(ctx, state.Command{Progress: &state.Progress{Events: []state.Event{{
		Kind: state.EventScheduled, Severity: state.Warning, Node: rec.Primary, Reason: reason, Planned: true,
		Message: "a planned change of the primary was aborted and will be retried periodically",
	}}}})
	if err != nil {
		l.logError(ctx, "recording that a planned change was aborted", err)
	}
}
