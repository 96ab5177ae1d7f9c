package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// leaderView implements round.View for a host that considers itself the leader.
type leaderView struct{ h *host }

func (v leaderView) Observed() state.Observed { return v.h.observed() }

func (v leaderView) ReadyToDecide() bool {
	l := v.h.ramd.leadership
	return !l.waits || l.reports.Complete(v.h.appliedRecord(), v.h.now())
}

// roundDriver implements round.Driver for the stepwise driver. Random delays take the place of the timers and backoffs
// of package leader.
type roundDriver struct {
	leaderView
	w     *World
	phase round.Phase
}

func (d *roundDriver) Record() *state.Record {
	rec := d.h.appliedRecord()
	if d.phase == round.DecideAboutPrimary && d.w.mutation.Record != nil {
		rec = new(*rec)
		d.w.mutation.Record(rec)
	}
	return rec
}

func (d *roundDriver) Now() time.Time { return d.h.now() }

func (d *roundDriver) Enter(phase round.Phase) bool {
	d.phase = phase
	return d.h.ramd.leadership != nil
}

func (d *roundDriver) Propose(cmd state.Command) error {
	switch p := cmd.Progress; {
	case cmd.RaiseFormat != nil:
		d.w.delayRaise(d.h, cmd.RaiseFormat)
		return nil
	case cmd.Watermark != nil: // too frequent for the transcript
		err := d.w.propose(d.h, cmd)
		d.w.checkRejection(cmd, err)
		return err
	case p != nil:
		what := fmt.Sprintf("run %d: began %v, ended %v, all done: %v", p.Run, p.Started, p.Done, p.Finish)
		return d.w.decide(d.h, cmd, what)
	}
	return d.w.decide(d.h, cmd, string(d.phase))
}

func (d *roundDriver) MayTransfer() bool { return true }

// Transfer lets every transfer fail that is not required. The leader thus often stays on the primary's host, which is the
// harder case for a failover.
func (d *roundDriver) Transfer(t round.Transfer) bool {
	return t.LeavesZone && d.w.transferLeadership(d.h, d.w.byName[t.To])
}

func (d *roundDriver) MonitorPrimary(rec *state.Record, next failover.NextAction) {
	if next.ProbePrimary {
		d.h.probePrimary(liveness.MonitoredNode(rec))
	}
	if next.RevokeLeases {
		d.h.revokeLeases(rec.Term)
	}
}

func (d *roundDriver) Decide(rec *state.Record, decision round.Decision) bool {
	if decision.Kind == round.EvictPrimary && !d.w.chance(2) { // the real leader has a backoff
		return false
	}
	return d.w.decide(d.h, decision.Command, d.describe(rec, decision)) == nil
}

// describe returns the line of the transcript for a decision.
func (d *roundDriver) describe(rec *state.Record, decision round.Decision) string {
	begin, choice := decision.Command.BeginFailover, decision.Command.CompleteFailover
	switch decision.Kind {
	case round.BeginFailover:
		return fmt.Sprintf("begins a failover with term %d: %s", begin.Term+1, begin.Failover.Reason)
	case round.EvictPrimary:
		return "begins a switchover from " + rec.Primary + ": " + begin.Failover.Reason
	case round.CompleteFailover:
		return fmt.Sprintf("chooses %s for term %d: %s %+v",
			choice.Node, choice.Term, choice.Decision.Decision.Reason, choice.Decision.Input.Nodes)
	case round.RestartPrimary:
		return "restarts PostgreSQL on " + rec.Primary
	}
	a := decision.Assignments[0]
	spool := d.h.ramd.leadership.reports.Latest(a.Node, d.h.now()).Report.Spool
	return fmt.Sprintf("advances the spool of %s to %q: %+v", a.Node, a.Data.State, spool)
}

func (d *roundDriver) MayPlan() bool { return d.w.soon(30) }

func (d *roundDriver) Planned(rec *state.Record, obs state.Observed, plan planner.Plan) {
	d.w.checkPlan(plan, rec, obs)
	for _, s := range plan.Steps {
		isReady := len(s.After) == 0 && s.WaitingFor == ""
		if isReady && !slices.Contains(d.w.SeenSteps, s.ID) {
			d.w.SeenSteps = append(d.w.SeenSteps, s.ID)
		}
	}
}

func (d *roundDriver) BeginSteps(steps []planner.Step) error {
	for _, s := range steps {
		change := *s.Change()
		if err := d.changeGroup(change); err != nil {
			return err
		}
		begin := &state.BeginStep{Step: s.ID, Change: change}
		if err := d.w.decide(d.h, state.Command{BeginStep: begin}, s.ID+" ("+s.Reason+")"); err != nil {
			return err
		}
	}
	return nil
}

// changeGroup applies the part of a change that concerns the Raft group.
func (d *roundDriver) changeGroup(change state.StateChange) error {
	switch {
	case change.Voter != "":
		return d.w.setVoter(d.h, change.Voter, true)
	case change.Nonvoter != "":
		return d.w.setVoter(d.h, change.Nonvoter, false)
	case change.RemoveMember != "":
		return d.w.removeFromGroup(d.h, change.RemoveMember)
	}
	return nil
}
