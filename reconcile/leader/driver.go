package leader

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// cause is the event that has started a round.
type cause int

const (
	// stateChanged is a significant report, a change of the cluster state, or any other event that may change the plan.
	stateChanged cause = iota
	// failureCheckDue is the end of the wait that untilFailureCheck has returned.
	failureCheckDue
	// intervalElapsed is the end of Config.Interval.
	intervalElapsed
)

// driver implements round.Driver for one round.
type driver struct {
	*leadership
	ctx   context.Context // ends with the leadership
	cause cause
	phase round.Phase // the phase in progress
}

// Record implements round.Driver.
func (d *driver) Record() *state.Record { return d.cfg.Store.Record() }

// Now implements round.Driver.
func (d *driver) Now() time.Time { return time.Now() }

// Enter implements round.Driver.
func (d *driver) Enter(phase round.Phase) bool {
	d.phase = phase
	return d.ctx.Err() == nil
}

// Propose implements round.Driver.
func (d *driver) Propose(cmd state.Command) error {
	err := d.propose(d.ctx, cmd)
	if err != nil {
		d.logError(d.ctx, string(d.phase), err)
	}
	return err
}

// MayTransfer implements round.Driver. The leadership moves at most once per interval, and not while a planned change of
// the primary is being prepared.
func (d *driver) MayTransfer() bool { return d.cause == intervalElapsed && d.preparing == nil }

// Transfer implements round.Driver.
func (d *driver) Transfer(t round.Transfer) bool {
	if !d.limiter.try("transfer leadership", time.Now()) {
		return false
	}
	d.cfg.Logger.Info().Str("to", t.To).Str("reason", t.Reason).Msg("transferring the Raft leadership")
	err := d.cfg.Group.TransferLeadership(d.ctx, t.To)
	if err != nil && d.ctx.Err() == nil {
		d.cfg.Logger.Warn().Err(err).Str("to", t.To).Msg("could not transfer the Raft leadership; retrying")
	}
	return err == nil
}

// quietAfterDecision is the pause after a decision about the primary, in which no step begins and no progress is
// recorded. Clients are waiting for the new primary, and other work would compete with it for CPU and disk. The first
// report after the pause continues the plan.
const quietAfterDecision = 300 * time.Millisecond

// MayPlan implements round.Driver.
func (d *driver) MayPlan() bool {
	if d.cause == failureCheckDue {
		return false // without a new report, the plan is unchanged
	}
	return time.Since(d.lastDecision) > quietAfterDecision
}

// replanDelay is the time between two plans while failover.MayNeedStandIns.
const replanDelay = 100 * time.Millisecond

// Planned implements round.Driver.
func (d *driver) Planned(rec *state.Record, obs state.Observed, _ planner.Plan) {
	// Commits depend on standbys whose reports are late, and no event marks the moment at which they count as lost.
	if failover.MayNeedStandIns(rec, obs) {
		d.replan = time.After(replanDelay)
	}
	d.endOrphanedHold(d.ctx, rec, obs)
}
