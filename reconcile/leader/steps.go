package leader

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// BeginSteps implements round.Driver.
func (d *driver) BeginSteps(steps []planner.Step) error {
	for _, step := range steps {
		if err := d.beginStep(d.ctx, step); err != nil {
			d.logError(d.ctx, "beginning step "+step.ID, err)
			return err
		}
	}
	// An eviction or a step has now requested the preparation of a planned stop, if this round needs one.
	d.endUnusedPreparation(d.ctx)
	return nil
}

// beginStep commits a step's change to the cluster state and pushes the assignments that it contains. It returns nil
// without doing so while the step is in backoff, or while a stop of the primary is being prepared; a later round then
// repeats the call.
func (l *leadership) beginStep(ctx context.Context, step planner.Step) error {
	change := step.Change()
	// A step that only records an observation (that a sync set is in effect, or the system identifier) needs no
	// backoff. It is logged at debug level, since the step that led to the observation was already logged.
	recordsOnly := change.ActivateSync != nil || change.SystemID != 0
	level := zerolog.DebugLevel
	if !recordsOnly {
		level = zerolog.InfoLevel
		key := changeKey(step.ID, *change)
		rec := l.cfg.Store.Record()
		if !l.limiter.allows(key, time.Now()) {
			return nil
		}
		// A stop of the primary first needs checkpoints and a hold of the poolers' clients, which run in the
		// background.
		if need, stops := stopsPrimary(rec, step); stops && !l.readyToStop(ctx, rec, need) {
			return nil
		}
		l.limiter.try(key, time.Now()) // the rounds spent in readyToStop do not count as attempts
	}
	l.cfg.Logger.WithLevel(level).Str("step", step.ID).Str("reason", step.Reason).Msg(step.Summary)
	if err := l.changeMembership(ctx, *change); err != nil {
		return err
	}
	err := l.propose(ctx, state.Command{BeginStep: &state.BeginStep{Step: step.ID, Change: *change}})
	if err != nil {
		return err
	}
	if change.BeginFailover != nil {
		l.lastDecision = time.Now() // begins the quiet period of MayPlan
	}
	l.push(change.AllAssignments())
	return nil
}

// changeKey identifies a step together with its change, so that the backoff recognizes a repetition. The serials
// (versions) of the assignments are left out, because they grow with each attempt. Restart and StartPermit are serials
// too, and ColdStartID differs with each ramd process.
func changeKey(step string, c state.StateChange) string {
	c.Assignments = slices.Clone(c.Assignments)
	for i := range c.Assignments {
		a := &c.Assignments[i]
		a.Serial = 0
		a.Restart = 0
		a.Grant.StartPermit = 0
		a.Grant.ColdStartID = ""
	}
	c.Reverts = nil // drift with another value is still a repetition
	text, err := json.Marshal(c)
	if err != nil {
		return step // does not happen: the change is about to be encoded for Raft
	}
	return fmt.Sprintf("%s %x", step, sha256.Sum256(text))
}

// changeMembership applies the part of a change that concerns the Raft group.
func (l *leadership) changeMembership(ctx context.Context, c state.StateChange) error {
	switch {
	case c.Voter != "":
		return l.cfg.Group.SetVoter(ctx, c.Voter, true)
	case c.Nonvoter != "":
		return l.cfg.Group.SetVoter(ctx, c.Nonvoter, false)
	case c.ReaddressMember != nil:
		return l.cfg.Group.SetAddress(ctx, c.ReaddressMember.Node, c.ReaddressMember.To)
	case c.RemoveMember != "":
		return l.cfg.Group.Remove(ctx, c.RemoveMember)
	}
	return nil
}
