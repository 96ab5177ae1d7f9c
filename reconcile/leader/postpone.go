package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/backoff"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// While a planned change of the primary is tried, clients wait for up to hold_timeout. So after one that was given up, the next attempt
// comes much later.
const (
	firstPostponement = 30 * time.Second
	maxPostponement   = 10 * time.Minute
)

// postponement says why a planned change was given up, and for which revision of the spec and which term that holds.
type postponement struct {
	state.Postponed
	revision, term uint64
}

// postponedFor returns why planned changes of the primary have to wait, apart from those that operators ask for; nil if they need not.
// If a change was not tried again in time, nobody wants it any more, and the next one is another.
func (l *Leader) postponedFor(rec *state.Record) *state.Postponed {
	p := l.postponed.Load()
	if p == nil || p.revision != rec.Revision || p.term != rec.Term || time.Since(p.Until) > maxPostponement {
		return nil
	}
	if !l.hasPoolers(rec) || rec.Spec.Pooler.HoldTimeoutAction != spec.HoldGiveUp {
		return nil
	}
	return &p.Postponed
}

// postpone puts off planned changes of the primary for a reason, longer each time until one begins. People are told the first time.
func (l *leadership) postpone(ctx context.Context, rec *state.Record, reason string) {
	now, pause := time.Now(), firstPostponement
	before := l.postponedFor(rec)
	if before != nil {
		pause = backoff.Delay(before.Until.Sub(before.At), maxPostponement, 1)
	}
	next := &postponement{state.Postponed{At: now, Until: now.Add(pause), Reason: reason}, rec.Revision, rec.Term}
	l.postponed.Store(next)
	l.cfg.Logger.Warn().Str("primary", rec.Primary).Str("reason", reason).Time("again", next.Until).Msg("a planned change of the primary was aborted; resuming clients")
	if before != nil {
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
