package switchover

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// A switchover that cannot begin must not stay pending, because it would then begin when no operator expects it. These
// constants limit the delay.
const (
	// successorTimeout limits one wait for the successor.
	successorTimeout = time.Minute
	// maxSuccessorWaits limits the number of such waits. Each checkpoint causes full-page writes, and so more lag.
	maxSuccessorWaits = 10
)

// Preparing reports whether an immediate switchover has been requested, and has not changed the term yet.
func Preparing(rec *state.Record) bool {
	op := rec.ActiveOperation(Name)
	return op != nil && isPreparing(*op)
}

// isPreparing reports whether a switchover is due, and is in one of the phases that precede the change of the term.
func isPreparing(op state.Operation) bool {
	return slices.Contains([]string{prewarm.Name, prepare.Name, awaitSuccessor.Name}, op.Phase.Name)
}

// planPreparation plans the step that begins the switchover, for as long as the preview permits the switchover. Before
// the leader commits that step, it runs the primary's checkpoints and holds the poolers' clients. The leader reports an
// obstacle to that work in state.Observed.Postponed.
func planPreparation(in operation.Input, p Params) (r operation.Result) {
	rec := in.Record
	if rec.Term >= p.Term {
		// p.Term is the term that this switchover would begin, so another change of the primary has preceded it.
		r.Update(in.Finish(state.OutcomeSuperseded,
			fmt.Sprintf("the cluster is in term %d now: see ramctrl events", rec.Term)))
		return r
	}
	// If failovers are not admitted, prewarming is skipped, and the preview below ends the switchover.
	if in.In(prewarm) && rec.Admits(state.ToFailOver) {
		return planPrewarming(in)
	}
	// A postponement from before this phase concerns another attempt.
	if postponed := in.Observed.Postponed; postponed != nil && !postponed.At.Before(phaseBegan(in)) {
		if in.Operation.Kind == ScheduledName {
			r.Update(in.Interrupt(wait)) // planScheduled retries the switchover during Grace
			return r
		}
		return abort(in, postponed.Reason)
	}

	consent := failover.Consent{Unfit: p.Force, Site: p.Site}
	// The preview predicts whether the switchover would succeed now.
	preview := dryrun.PreviewOf(rec, in.Observed, state.KindSwitchover, p.To, consent)
	switch {
	case preview.Rejected() && mayAwaitSuccessor(in, p, preview):
		// The obstacle, such as a lag of the successor, is likely to end soon.
		if !in.In(awaitSuccessor) {
			r.Update(in.Interrupt(awaitSuccessor))
		}
	case preview.Rejected():
		return abort(in, preview.Rejections.String())
	case in.In(awaitSuccessor):
		// The successor is ready again.
		r.Update(in.Enter(prepare))
	default:
		r.Add(beginStep(in, p, consent, preview))
	}
	return r
}

// phaseBegan returns the time at which the operation entered its current phase.
func phaseBegan(in operation.Input) time.Time {
	history := in.Operation.History
	return history[len(history)-1].At
}

// mayAwaitSuccessor reports whether the rejections of a preview are likely to end soon, and the limits permit a wait.
func mayAwaitSuccessor(in operation.Input, p Params, preview dryrun.Preview) bool {
	rec := in.Record
	obs := in.Observed
	waits := 0
	for _, phase := range in.Operation.History {
		if phase.Name == awaitSuccessor.Name {
			waits++
		}
	}
	if in.In(awaitSuccessor) && obs.Now.Sub(phaseBegan(in)) >= successorTimeout {
		return false // the current wait has lasted too long
	}
	if waits > maxSuccessorWaits {
		// The successor keeps falling behind, and the switchover must not stay pending.
		return false
	}
	if !rec.Admits(state.ToFailOver) {
		return false // a pause or another operation forbids the switchover, whatever the successor does
	}

	isLag := func(r state.Reason) bool { return r.Code == state.CodeReplicationLag }
	if slices.ContainsFunc(preview.Rejections, isLag) {
		return true // the successor may catch up
	}
	if dryrun.AwaitsReconnect(rec, obs) || dryrun.AwaitsSite(rec, obs, p.Site) {
		return true // a node is restarting or reconnecting, or has yet to report
	}
	// The request has checked all links, but the reports may not have the results yet.
	return len(readiness.Unproven(rec, obs)) > 0
}

// abort ends a switchover that has changed nothing.
func abort(in operation.Input, reason string) (r operation.Result) {
	if in.Operation.Kind == ScheduledName {
		return drop(in, reason)
	}
	r.Update(in.Finish(state.OutcomeFailed,
		fmt.Sprintf("nothing has changed, and node %s is still the primary: %s", in.Record.Primary, reason)))
	return r
}

// beginStep returns the step that begins the switchover: it revokes the primary role, and moves the operation to the
// phase replace.
func beginStep(in operation.Input, p Params, consent failover.Consent, preview dryrun.Preview) operation.Step {
	rec := in.Record
	begin := failover.BeginRequested(rec, state.KindSwitchover, p.To, consent)
	begin.Failover.By = in.Operation.By
	step := operation.Step{
		ID: state.StepSwitchover.ID("requested"), Kind: state.StepSwitchover, Node: rec.Primary,
		Summary: "begin a switchover from node " + rec.Primary, Reason: begin.Failover.Reason,
		Effect: operation.Effect{Kind: operation.ReplacesPrimary},
		Change: &state.StateChange{Operation: in.Enter(replace), BeginFailover: begin},
	}
	if in.Operation.Kind == ScheduledName {
		step.ID = state.StepSwitchover.ID("scheduled")
		step.Reason = "it was scheduled for " + Scheduled(rec).TimeText()
		// No operator has seen these warnings, so the event records them.
		begin.Failover.Reason = strings.Join(append([]string{step.Reason}, preview.Warnings...), "; ")
	}
	return step
}
