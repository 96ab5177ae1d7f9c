// Package switchover changes the primary on request: a switchover now or at a given time, or a manual failover.
//
// The operation only begins the change and reports its outcome. Package failover decides everything in between, from
// state.Failover, exactly as in an automatic failover, so that one safety argument covers all of them.
package switchover

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// The kinds of this package. They share their phases.
const (
	Name          state.OperationKind = "switchover"
	ScheduledName state.OperationKind = "scheduled-switchover"
	FailoverName  state.OperationKind = "failover"
)

var (
	wait = state.Phase{
		Name: "wait", Summary: "waiting for the scheduled time", Cancel: true,
	}
	// prewarm precedes prepare, because the primary dirties more buffers while it lasts.
	prewarm = state.Phase{Name: "prewarm", Summary: "warming the cache of the successor", Cancel: true}
	// prepare changes neither the term nor an assignment, so the primary keeps its lease however long it takes.
	prepare = state.Phase{Name: "prepare", Summary: "writing checkpoints while the primary accepts writes", Cancel: true}
	// awaitSuccessor interrupts prepare while the successor lags or reconnects.
	awaitSuccessor = state.Phase{Name: "await-successor", Summary: "waiting for the standby to catch up", Cancel: true}
	// replace lasts until the new primary accepts writes. It is a single phase, so that clients do not wait for an
	// additional Raft entry.
	replace = state.Phase{
		Name: "replace-primary", Summary: "replacing the primary",
		Disruption: state.DisruptsWrites,
	}
	// moveVotes follows a change of the active site. Until the votes have moved, the new site depends on the old one.
	moveVotes = state.Phase{Name: "move-votes", Summary: "moving the votes to the new site"}
	rejoin    = state.Phase{
		Name: "rejoin", Summary: "returning the old primary as a standby",
		Outcome: state.OutcomeDone,
	}
)

// Kind defines the immediate switchover, ScheduledKind the one at a given time, and FailoverKind the manual failover.
var (
	Kind = operation.Kind{
		Name: Name, Phases: []state.Phase{prewarm, prepare, awaitSuccessor, replace, moveVotes, rejoin},
		Next: next, Cancel: cancel, NeverSuspended: true, CheckParams: operation.CheckParams[Params],
	}
	FailoverKind = operation.Kind{
		Name: FailoverName, Phases: []state.Phase{replace, moveVotes, rejoin},
		Next: next, NeverSuspended: true, CheckParams: Kind.CheckParams,
	}
	ScheduledKind = operation.Kind{
		Name: ScheduledName, Phases: []state.Phase{wait, prewarm, prepare, awaitSuccessor, replace, rejoin},
		Next: next, Cancel: cancel, NeverSuspended: true, CheckParams: Kind.CheckParams,
	}
)

// Params are the parameters of a switchover or a manual failover.
type Params struct {
	// From is the old primary. To is the requested new one, or empty for the best candidate.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// Site is the site that becomes active; empty if the active site stays the same.
	Site string `json:"site,omitempty"`
	// Force is failover.Consent.Unfit.
	Force bool `json:"force,omitempty"`
	// At is the scheduled time; zero for an immediate change. Term is the term of the new primary; zero until a
	// scheduled switchover is due.
	At   time.Time `json:"at,omitzero"`
	Term uint64    `json:"term,omitempty"`
}

// Start returns the change that prepares a switchover, begins a failover, or amends the failover in progress. The
// caller has checked dryrun.PreviewOf.
func Start(
	rec *state.Record, obs state.Observed, kind state.FailoverKind, to string, consent failover.Consent,
) state.StateChange {
	if kind == state.KindSwitchover {
		p := Params{From: rec.Primary, To: to, Site: consent.Site, Force: consent.Unfit, Term: rec.Term + 1}
		phase := firstPhase(rec, obs)
		if consent.ColdCache {
			// The operator accepts a successor with a cold cache, so prewarming is skipped.
			phase = prepare
		}
		return state.StateChange{Operation: operation.Start(Name, phase, p.summary(), p)}
	}
	// A failover needs no preparation, so the same change starts the operation and revokes the primary role.
	begin := failover.BeginRequested(rec, kind, to, consent)
	p := Params{From: begin.Failover.OldPrimary, To: to, Site: consent.Site, Term: rec.Term + 1}
	if rec.Failover != nil {
		p.Term = rec.Term // amending a failover begins no term
	}
	return state.StateChange{Operation: operation.Start(FailoverName, replace, p.summary(), p), BeginFailover: begin}
}

func (p Params) summary() string {
	if p.Site != "" {
		return fmt.Sprintf("make site %s active, with the primary %s", p.Site, p.To)
	}
	return fmt.Sprintf("move the primary role from %s to %s", p.From, cmp.Or(p.To, "the best standby"))
}

// stalledAfter is how long the choice of a primary may wait before that is reported as a problem.
const stalledAfter = 3 * time.Second

// next plans the current phase. Once the change of the primary has begun, a term other than p.Term means that another
// change of the primary has followed.
func next(in operation.Input) (r operation.Result) {
	p := operation.Params[Params](in.Operation)
	switch {
	case in.In(wait):
		return planScheduled(in, p)
	case isPreparing(in.Operation):
		return planPreparation(in, p)
	case in.In(moveVotes):
		// Another site has become active, and the Raft votes have yet to move there.
		r.Update(awaitVotes(in, p))
	case in.In(rejoin):
		rejoined := hasRejoined(in, p)
		// After another change of the primary, the operation ends without waiting for the old primary.
		if rejoined || in.Record.Term != p.Term {
			u := in.Finish(state.OutcomeDone, "")
			// The phase is shown as not completed if the old primary has not returned as a standby.
			u.Interrupts = !rejoined
			r.Update(u)
		}
	default:
		return planReplacement(in, p)
	}
	return r
}

// planReplacement plans the phase replace. Package failover does the work, so the phase only reports a choice that has
// stalled, and ends when the new primary accepts writes.
func planReplacement(in operation.Input, p Params) (r operation.Result) {
	rec := in.Record
	switch {
	case rec.Term != p.Term:
		r.Update(in.Finish(state.OutcomeSuperseded, fmt.Sprintf("the cluster is in term %d now: see ramctrl events",
			rec.Term)))
	case rec.Failover != nil:
		stalled := in.Observed.Primary.PromisesRequestedFor > stallLimit(rec)
		// A next primary that fetches or replays WAL may take long, but needs no operator.
		if next := failover.Decide(rec, in.Observed); stalled && next.WaitingFor != "" && !next.Recovering {
			r.Block("", "there is no primary, and the %s is waiting: %s", rec.Failover.Kind, next.WaitingFor)
		}
	case in.Serves(rec.Primary):
		r.Update(conclude(in, p))
	}
	return r
}

// stallLimit returns how long the failover in progress may wait for its choice before the wait is reported as a
// problem.
func stallLimit(rec *state.Record) time.Duration {
	f := rec.Failover
	if f.Site != "" || f.OldPrimaryStopped {
		// The failover waits for the old primary's lease to expire, which needs no operator.
		return stalledAfter + liveness.RevocationWait(rec)
	}
	if f.Kind == state.KindSwitchover && rec.Passive(f.Target) {
		return failover.SwapTimeout // the old primary's last WAL must reach another site
	}
	return stalledAfter
}

// hasRejoined reports whether the old primary serves again, or has left the spec and so is not expected to.
func hasRejoined(in operation.Input, p Params) bool {
	_, inSpec := in.Record.Spec.Node(p.From)
	return !inSpec || in.Serves(p.From)
}

// conclude returns the update for a new primary that accepts writes. The operation fails if the new primary is not the
// requested node, or is unexpectedly the old primary.
//
// Otherwise the operation continues with moving the Raft votes if another site has become active, or waits for the old
// primary to return as a standby, or is done if it has returned already.
func conclude(in operation.Input, p Params) *state.OperationUpdate {
	var decision state.DecisionRecord
	for _, d := range in.Record.Decisions {
		if d.Decision.Term == p.Term {
			decision = d
		}
	}
	primary := in.Record.Primary
	explain := fmt.Sprintf("ramctrl failover explain %d", decision.Event)
	update := in.Enter(rejoin)
	// The old primary may validly stay the primary if it was to continue on a new timeline, or in a takeover.
	mayStayPrimary := decision.Input.OldPrimary.WAL.State == state.WALBranching || decision.Input.Site != ""
	switch {
	case primary == p.From && !mayStayPrimary:
		update = in.Finish(state.OutcomeFailed, fmt.Sprintf("node %s is the primary again: %s; see %s",
			primary, decision.Decision.Reason, explain))
	case p.To != "" && primary != p.To:
		update = in.Finish(state.OutcomeFailed, fmt.Sprintf("node %s became the primary instead of node %s: %s; see %s",
			primary, p.To, decision.Decision.Reason, explain))
	default:
		update.Message = fmt.Sprintf("node %s accepts writes as the primary of term %d; %s shows why it was chosen",
			primary, p.Term, explain)
		if p.Site != "" {
			update.Phase = moveVotes
			update.Message = fmt.Sprintf("site %s is active, and %s", p.Site, update.Message)
		} else if hasRejoined(in, p) {
			update.Outcome = state.OutcomeDone
		}
	}
	if decision.Input.Kind == state.KindSwitchover && !decision.Input.OldPrimary.ShutDownCleanly {
		update.Warning = fmt.Sprintf("node %s did not shut down cleanly, and may need crash recovery: see its log", p.From)
	}
	if loss := decision.Decision.PossibleLoss; loss != "" {
		update.Warning = "acknowledged writes may have been lost: " + loss
	}
	return update
}
