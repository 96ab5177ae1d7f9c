package round

import (
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// DecisionKind is the purpose of a Decision.
type DecisionKind int

const (
	// BeginFailover begins a failover, or changes the failover or switchover in progress.
	BeginFailover DecisionKind = iota
	// CompleteFailover chooses the new primary.
	CompleteFailover
	// EvictPrimary begins a switchover from a primary that works but must be replaced, for example because its disk is
	// full.
	EvictPrimary
	// RestartPrimary starts the stopped server of the primary again, in the same term.
	RestartPrimary
	// AdvanceSpools changes the state of spools. A spool holds the WAL that ramd confirms for a standby which is still
	// replaying after a failover.
	AdvanceSpools
)

// Decision is a decision about the primary.
type Decision struct {
	Kind    DecisionKind
	Command state.Command
	// Assignments are the new assignments in Command.
	Assignments []state.Assignment
	// Urgent is set for an eviction that must not be postponed.
	Urgent bool
}

// decideAboutPrimary checks the primary, and commits the next decision of a failover if there is one. After a commit,
// the next round begins immediately. Otherwise this round continues, even if the driver has postponed a decision.
func (r *round) decideAboutPrimary() outcome {
	rec := r.driver.Record()
	if !hasSpec(rec) {
		return proceed
	}
	next := failover.Decide(rec, r.driver.Observed())
	r.driver.MonitorPrimary(rec, next)
	decision, found := decisionIn(next)
	if found && r.driver.Decide(rec, decision) {
		return repeat
	}
	return proceed
}

// decisionIn converts the result of failover.Decide to the command that the leader commits. found is false if next has
// no decision, for example because it only requests probes or waits.
func decisionIn(next failover.NextAction) (d Decision, found bool) {
	switch {
	case next.Begin != nil:
		command := state.Command{BeginFailover: next.Begin}
		return Decision{Kind: BeginFailover, Command: command, Assignments: next.Begin.Assignments}, true
	case next.Complete != nil:
		command := state.Command{CompleteFailover: next.Complete}
		return Decision{Kind: CompleteFailover, Command: command, Assignments: next.Complete.Assignments}, true
	case next.Evict != nil:
		// An eviction is a switchover from a working primary. It has its own kind, so that a driver can postpone it.
		command := state.Command{BeginFailover: next.Evict}
		return Decision{Kind: EvictPrimary, Command: command, Assignments: next.Evict.Assignments, Urgent: next.Urgent}, true
	case next.Restart != nil:
		return stepDecision(RestartPrimary, "revive/"+next.Restart.Assignments[0].Node, *next.Restart), true
	case next.Spools != nil:
		return stepDecision(AdvanceSpools, "spool", *next.Spools), true
	}
	return Decision{}, false
}

// stepDecision returns a decision that is committed as a step, although no plan contains that step.
func stepDecision(kind DecisionKind, step string, change state.StateChange) Decision {
	command := state.Command{BeginStep: &state.BeginStep{Step: step, Change: change}}
	return Decision{Kind: kind, Command: command, Assignments: change.Assignments}
}
