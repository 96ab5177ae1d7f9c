package round

import (
	"cmp"
	"time"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reservation"
	"github.com/ramhq/ram/reconcile/state"
)

// awaitReports ends the round of a new leader until the members have reported. A plan would treat them as unreachable.
func (r *round) awaitReports() outcome {
	if !r.driver.MayPlan() || !r.driver.ReadyToDecide() {
		return end
	}
	return proceed
}

// raiseFormat commits the newest format that all members support.
func (r *round) raiseFormat() outcome {
	rec := r.driver.Record()
	if !rec.Formed() || rec.Format == state.RecordFormat {
		return proceed
	}
	if format := state.SupportedFormat(rec, r.driver.Observed()); format != 0 {
		r.proposeIndependent(state.Command{RaiseFormat: &state.RaiseFormat{Format: format, Members: rec.Members}})
	}
	return proceed
}

// computePlan computes the plan and the conditions, from which the remaining phases derive their commands.
func (r *round) computePlan() outcome {
	r.rec = r.driver.Record()
	if !hasSpec(r.rec) {
		return end
	}
	r.obs = r.driver.Observed()
	r.plan = planner.Diff(r.rec.Spec, r.rec, r.obs)
	const hasQuorum = true // a leader has one
	r.conditions = health.Of(r.rec, r.obs, r.plan, hasQuorum)
	r.driver.Planned(r.rec, r.obs, r.plan)
	return proceed
}

// leaderlessPeriod is how long a new leader checks for a preceding period without a leader. The first reports may have
// been created during that period, and so do not yet include the period's duration.
const leaderlessPeriod = 10 * time.Second

// recordProgress commits the progress of the run (the execution of the current plan), and the observations that the
// cluster state keeps, such as the logical slots, alerts and events. All of them share one command, which is omitted if
// nothing has changed. A failure to commit ends the round.
func (r *round) recordProgress() outcome {
	rec, obs, now := r.rec, r.obs, r.driver.Now()
	progress := planner.UpdateRun(rec, obs, r.plan)
	progress.Unfit = state.UnfitChange(rec, obs)
	progress.Slots = state.ObservedSlotChange(rec, obs)
	progress.PasswordFiles = state.PasswordFileChange(rec, obs)
	progress.DoneRepairs = state.DoneRepairs(rec, obs)
	progress.RamdVersions = state.NewRamdVersions(rec, obs)
	progress.DrainedArchives = state.DrainedArchives(rec, obs)
	progress.Alerts = r.memory.conditions.Update(rec, obs, r.conditions, now)
	progress.Events = append(progress.Events, status.EventsOf(rec, obs)...)
	if led := now.Sub(r.memory.Began); led < leaderlessPeriod {
		progress.Events = append(progress.Events, status.Leaderless(rec, obs, led)...)
	}
	if progress.Empty() {
		return proceed
	}
	return r.propose(state.Command{Progress: &progress})
}

// endReservation ends the reservation of a host that has returned from its maintenance, or has taken too long. A
// reservation permits one host to go down. The round ends if the reserved node has changed since the plan was computed.
func (r *round) endReservation() outcome {
	// recordProgress has added the plan's steps to the run, and those exclude a new reservation from now on. A
	// reservation that was committed before the steps makes the plan obsolete.
	if r.driver.Record().ReservedNode() != r.rec.ReservedNode() {
		return end
	}
	if ending := reservation.End(reservation.Input{Record: r.rec, Observed: r.obs, Conditions: r.conditions}); ending != nil {
		r.proposeIndependent(state.Command{EndReservation: ending})
	}
	return proceed
}

// updateJob commits at most one of the following: the damage in a repository, the result of a backup job, a job that is
// due, or the cancellation of a job that delays an operation or a scheduled backup.
func (r *round) updateJob() outcome {
	if survey := backups.NextSurvey(r.rec, r.obs); survey != nil {
		return r.propose(state.Command{RecordSurvey: survey})
	}
	begin, ending := backups.NextJob(r.rec, r.obs)
	if ending != nil {
		return r.propose(state.Command{EndJob: ending})
	}
	// A job that is due waits if it would delay an operation, or back up a server that is about to restart.
	if begin != nil && !r.plan.Postpones(begin.Job) {
		return r.propose(state.Command{BeginJob: begin})
	}
	if stop := cmp.Or(r.plan.Displacement(r.rec), backups.JobToStop(r.rec, r.obs)); stop != nil {
		return r.propose(state.Command{Operate: &state.StateChange{Operation: stop}})
	}
	return proceed
}

// beginSteps begins the steps of the plan that are ready.
func (r *round) beginSteps() outcome {
	var steps []planner.Step
	// A paused cluster is observed, but no step begins.
	if r.rec.Admits(state.ToChange) {
		steps = planner.ReadySteps(r.plan)
	}
	if err := r.driver.BeginSteps(steps); err != nil {
		return end
	}
	return proceed
}

// recordLease commits the duration of the lease that the primary has confirmed.
func (r *round) recordLease() outcome {
	if confirmed := liveness.ConfirmedLease(r.rec, r.obs); confirmed != nil {
		r.proposeIndependent(state.Command{ConfirmLease: confirmed})
	}
	return proceed
}

// recordWatermark commits the primary's WAL position. It reads the cluster state again, because a step of this round may
// have begun to replace the primary.
func (r *round) recordWatermark() outcome {
	if mark := liveness.NextWatermark(r.driver.Record(), r.obs); mark != nil {
		r.proposeIndependent(state.Command{Watermark: mark})
	}
	return proceed
}

// propose commits a command on which the later phases depend. A failure ends the round.
func (r *round) propose(cmd state.Command) outcome {
	if err := r.driver.Propose(cmd); err != nil {
		return end
	}
	return proceed
}

// proposeIndependent commits a command on which no later phase depends. After a failure, the next round proposes the
// command again.
func (r *round) proposeIndependent(cmd state.Command) { _ = r.driver.Propose(cmd) }
