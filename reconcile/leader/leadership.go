package leader

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/reconcile/backups"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reservation"
	"github.com/ramhq/ram/reconcile/state"
)

// leadership is the state that one call of Run keeps between rounds.
type leadership struct {
	*Leader
	// restarts limits the restarts of a stopped primary, and limiter all other repetitions.
	limiter, restarts limiter
	observer          *observer
	// waitingFor is what the failover was waiting for in the last round, so that it is
	// logged once.
	waitingFor string
	// lastDecision is when the last decision about the primary was committed.
	lastDecision time.Time
	began        time.Time // of this leadership
	conditions   health.Tracker
	// unheardRounds counts the consecutive intervals in which no other node was reachable.
	unheardRounds int
	// replan delivers a value when the plan may have changed without an event. It is nil until that first happens.
	replan <-chan time.Time
	// changeWanted is set if a planned change of the primary is about to begin in this round, as soon as it is prepared.
	changeWanted bool
	// preparing is the preparation of that change, or nil.
	preparing *preparation
	resumedAt time.Time      // when the clients of an orphaned hold were last resumed
	calls     sync.WaitGroup // of Poolers and PrepareShutdown
	holdMu    sync.Mutex     // orders the calls that hold and resume clients
}

// quietAfterDecision is the pause after a decision about the primary, in which no step begins and no progress is
// recorded. Clients are waiting for the new primary, and other work would compete with it for CPU and disk. The first
// report after the pause continues the plan.
const quietAfterDecision = 300 * time.Millisecond

// replanDelay is the time between two plans while failover.MayNeedStandIns.
const replanDelay = 100 * time.Millisecond

// leaderlessPeriod is how long a new leader checks for a preceding period without a leader. The first reports may have
// been created during that period, and so do not yet include the period's duration.
const leaderlessPeriod = 10 * time.Second

// Run leads the cluster until ctx is done, and then returns nil. The caller must cancel ctx when the Raft leadership is
// lost.
func (l *Leader) Run(ctx context.Context) error {
	began := time.Now()
	o := &observer{
		id: rand.Text(), peers: l.cfg.Peers, changed: make(chan struct{}, 1), slow: make(chan struct{}, 1),
		reports: state.Reports{Since: began, UnreachableAfter: l.cfg.UnreachableAfter},
	}
	l.observer.Store(o)
	defer o.calls.Wait()
	defer l.observer.Store(nil)
	l.postponed.Store(nil)
	l.cfg.Logger.Info().Msg("this node is now the Raft leader")
	defer l.cfg.Logger.Info().Msg("this node is no longer the Raft leader")

	lead := leadership{
		Leader: l, limiter: newLimiter(maxStepDelay), restarts: newLimiter(maxRestartDelay), observer: o, began: began,
	}
	defer lead.calls.Wait()
	if l.cfg.FlushDisks != nil {
		o.calls.Go(func() { l.watchDisks(ctx, o) })
	}
	ticker := time.NewTicker(l.cfg.Interval)
	defer ticker.Stop()
	for planToo := true; ; {
		// The channel is taken before the cluster state is read, so that no change is missed.
		changed := l.cfg.Store.Changed()
		lead.changeWanted = false
		// A failover takes precedence over planning, and continues at once after each committed decision.
		if lead.handleFailover(ctx) {
			planToo = true
			continue
		}
		if planToo && time.Since(lead.lastDecision) > quietAfterDecision && l.ReadyToDecide() {
			lead.reconcile(ctx)
		}
		planToo = true
		select {
		case <-ctx.Done():
			return nil
		case <-o.changed:
		case <-changed:
		case <-lead.replan:
		case <-time.After(lead.untilFailureCheck()):
			planToo = false // without a new report, the plan is unchanged
		case <-ticker.C:
			lead.resignWithoutReports(ctx)
			lead.improveLeader(ctx)
		}
	}
}

// raiseFormat commits the newest format that all members support.
func (l *leadership) raiseFormat(ctx context.Context) {
	rec := l.cfg.Store.Record()
	if !rec.Formed() || rec.Format == state.RecordFormat {
		return
	}
	if format := state.SupportedFormat(rec, l.Observed()); format != 0 {
		if err := l.propose(ctx, state.Command{RaiseFormat: &state.RaiseFormat{Format: format, Members: rec.Members}}); err != nil {
			l.logError(ctx, "raising the cluster version", err)
		}
	}
}

// reconcile is one round of planning. It computes a plan, records the progress and the observations in the cluster
// state, starts or ends a backup job, begins the steps that are ready, and records the primary's lease and WAL
// position. An error up to the steps ends the round; the next one plans again from the latest cluster state and
// reports.
func (l *leadership) reconcile(ctx context.Context) {
	l.raiseFormat(ctx)
	rec := l.cfg.Store.Record()
	if !rec.Formed() || rec.Spec == nil {
		return
	}
	obs := l.Observed()
	// Commits depend on standbys whose reports are late, and no event marks the moment at which they count as lost.
	if failover.MayNeedStandIns(rec, obs) {
		l.replan = time.After(replanDelay)
	}
	l.addSample(rec, obs)
	l.endOrphanedHold(ctx, rec, obs)
	plan := planner.Diff(rec.Spec, rec, obs)
	progress := planner.UpdateRun(rec, obs, plan)
	progress.Unfit = state.UnfitChange(rec, obs)
	progress.Slots = state.ObservedSlotChange(rec, obs)
	progress.PasswordFiles = state.PasswordFileChange(rec, obs)
	progress.DoneRepairs = state.DoneRepairs(rec, obs)
	progress.RamdVersions = state.NewRamdVersions(rec, obs)
	progress.DrainedArchives = state.DrainedArchives(rec, obs)
	progress.Events = append(progress.Events, status.EventsOf(rec, obs)...)
	// true states that there is a quorum, which a leader has.
	conditions := health.Of(rec, obs, plan, true)
	progress.Alerts = l.conditions.Update(rec, obs, conditions, time.Now())
	if led := time.Since(l.began); led < leaderlessPeriod {
		progress.Events = append(progress.Events, status.Leaderless(rec, obs, led)...)
	}
	if !progress.Empty() {
		if err := l.propose(ctx, state.Command{Progress: &progress}); err != nil {
			l.logError(ctx, "recording the progress of the run", err)
			return
		}
	}
	// Now that the run has the plan's steps, they exclude a reservation. One that came first outdates the plan.
	if l.cfg.Store.Record().ReservedNode() != rec.ReservedNode() {
		return
	}
	if end := reservation.End(reservation.Input{Record: rec, Observed: obs, Conditions: conditions}); end != nil {
		if err := l.propose(ctx, state.Command{EndReservation: end}); err != nil {
			l.logError(ctx, "ending a reservation", err)
		}
	}
	if err := l.updateJob(ctx, rec, obs, plan); err != nil {
		l.logError(ctx, "starting or ending a backup job", err)
		return
	}
	// A paused cluster is observed, but no step begins.
	if rec.Admits(state.ToChange) {
		for _, step := range planner.ReadySteps(plan) {
			if err := l.beginStep(ctx, step); err != nil {
				l.logError(ctx, "beginning step "+step.ID, err)
				return
			}
		}
	}
	l.endUnusedPreparation(ctx)
	if confirmed := liveness.ConfirmedLease(rec, obs); confirmed != nil {
		if err := l.propose(ctx, state.Command{ConfirmLease: confirmed}); err != nil {
			l.logError(ctx, "recording the lease of the primary", err)
		}
	}
	if mark := liveness.NextWatermark(l.cfg.Store.Record(), obs); mark != nil {
		if err := l.propose(ctx, state.Command{Watermark: mark}); err != nil {
			l.logError(ctx, "recording the WAL position of the primary", err)
		}
	}
}

// updateJob records the damage in a repository or the result of a backup job, begins a job that is due, or stops one that
// delays a scheduled backup.
func (l *leadership) updateJob(ctx context.Context, rec *state.Record, obs state.Observed, plan planner.Plan) error {
	if survey := backups.NextSurvey(rec, obs); survey != nil {
		return l.propose(ctx, state.Command{RecordSurvey: survey})
	}
	begin, end := backups.NextJob(rec, obs)
	switch {
	case end != nil:
		return l.propose(ctx, state.Command{EndJob: end})
	case begin != nil && !plan.Postpones(begin.Job):
		return l.propose(ctx, state.Command{BeginJob: begin})
	}
	if stop := backups.JobToStop(rec, obs); stop != nil {
		return l.propose(ctx, state.Command{Operate: &state.StateChange{Operation: stop}})
	}
	return nil
}

// beginStep commits a step's change to the cluster state and pushes the assignments that it contains. It returns nil
// without doing so while the step is in backoff, or while a stop of the primary is being prepared; a later round then
// repeats the call.
func (l *leadership) beginStep(ctx context.Context, step planner.Step) error {
	change := step.Change()
	// A step that only records an observation needs no backoff. It is logged at debug level, since the step that led to
	// the observation was already logged.
	recordsOnly := change.ActivateSync != nil || change.SystemID != 0
	level := zerolog.DebugLevel
	if !recordsOnly {
		level = zerolog.InfoLevel
		key := changeKey(step.ID, *change)
		rec := l.cfg.Store.Record()
		if !l.limiter.allows(key, time.Now()) {
			return nil
		}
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
		l.lastDecision = time.Now()
	}
	l.push(change.AllAssignments())
	return nil
}

// changeKey identifies a step together with its change, for the backoff. The serials of the
// assignments are left out, because they grow with each attempt.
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

func (l *leadership) propose(ctx context.Context, cmd state.Command) error {
	cmd.At = time.Now().UTC()
	cmd.By = l.cfg.Name
	return l.cfg.Store.Propose(ctx, cmd)
}

// push sends new assignments to their nodes.
func (l *leadership) push(assignments []state.Assignment) {
	if l.cfg.Push == nil {
		return
	}
	for _, a := range assignments {
		l.cfg.Push(a.Node, a)
	}
}

// logError logs that a decision was not committed, unless the cause is the loss of leadership.
func (l *leadership) logError(ctx context.Context, action string, err error) {
	switch {
	case errors.Is(err, ErrLeadershipTransferred), ctx.Err() != nil:
	case errors.Is(err, state.ErrStale):
		l.cfg.Logger.Debug().Err(err).Str("action", action).Msg("the cluster state changed before this decision was " +
			"committed; planning again")
	default:
		l.cfg.Logger.Warn().Err(err).Str("action", action).Msg("a decision of the leader could not be committed; planning again")
	}
}
