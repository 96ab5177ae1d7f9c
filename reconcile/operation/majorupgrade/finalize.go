package majorupgrade

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// standbyWaitLimit is how long commits may wait for a lost standby before the fallback replaces it.
const standbyWaitLimit = 30 * time.Second

// Deadline returns the time at which the rollback window ends and the upgrade is finalized automatically. It is zero
// unless a standby is kept on the old version.
func Deadline(rec *state.Record) time.Time {
	op := rec.ActiveOperation(Name)
	if op == nil || op.Phase.Name != trial.Name {
		return time.Time{}
	}
	return operation.Params[Params](*op).Resumed.Add(rec.Spec.Postgres.RollbackLimit())
}

// planTrial plans the phases in which the cluster runs the new version, and some standbys do not.
func (p *planner) planTrial() {
	pending := false
	for _, n := range p.standbys() {
		if p.Record.OnOldVersion(n.Name) {
			p.planLateStandby(n)
			pending = true
		}
	}
	// The primary reports the attempt for which it has updated the extensions and the planner statistics.
	analyzed := p.Observed.Nodes[p.Record.Primary].Report.UpgradeAnalyzed == p.upgrade.Attempt
	if !analyzed {
		p.Add(p.statisticsStep())
	}
	unfinished := StepFailure(statisticsStepID, p.Record, p.Observed)
	if unfinished != "" {
		p.Warnings = append(p.Warnings, unfinished)
	}
	switch {
	case unfinished != "" && unfinished != p.Operation.Warning:
		// Record the warning without leaving the phase.
		p.Change = p.enter(p.Operation.Phase)
		p.Change.Operation.Warning = unfinished
	case p.In(trial) && p.finalizeReason() != "":
		p.Change = p.finalize(p.finalizeReason())
	case p.In(finalize) && !pending && analyzed && p.allServe():
		p.upgrade.Stage = state.UpgradeCleanUp
		p.Change = p.enter(cleanUp)
	}
}

// StepFailure returns why the step of an upgrade with the given ID has ended without reaching its goal, or an empty
// string. The primary's step ends that way if the upgrade fails and is rolled back. If the update of extensions and
// statistics does, the upgrade continues regardless.
func StepFailure(id string, rec *state.Record, obs state.Observed) string {
	op := rec.ActiveOperation(Name)
	isPrimaryStep := id == state.StepUpgrade.ID(rec.Primary)
	if op != nil && isPrimaryStep && operation.Params[Params](*op).Outcome == state.OutcomeFailed {
		return op.Message
	}
	r := obs.Nodes[rec.Primary].Report
	if id != statisticsStepID || rec.Upgrade == nil || r.UpgradeAnalyzed != rec.Upgrade.Attempt {
		return ""
	}
	return r.UpgradeUnfinished
}

// planLateStandby plans the upgrade of a standby after the write pause. Its replication slot has retained the WAL
// written since the pause. If linking fails, the standby is still assigned to the new system, and ordinary planning
// clones it.
func (p *planner) planLateStandby(n spec.Node) {
	step := p.standbyStep(n.Name)
	current := p.Record.Assignments[n.Name]
	var next state.Assignment
	switch {
	case !p.Observed.Nodes[n.Name].Reachable:
		step.WaitingFor = fmt.Sprintf("ramd on node %s to respond", n.Name)
	case !p.Serves(p.Record.Primary):
		step.WaitingFor = fmt.Sprintf("node %s to accept writes", p.Record.Primary)
	case current.Upgrade() == nil || current.Upgrade().Stage != state.UpgradeLink:
		next = p.detached(n.Name, state.UpgradeLink)
	case p.converted(n.Name):
		next = p.standbyOf(p.Record.Assignments[p.Record.Primary], n)
	case p.conversionFailure(n.Name) != "":
		step.Reason = "it is cloned instead: " + p.conversionFailure(n.Name)
		next = p.standbyOf(p.Record.Assignments[p.Record.Primary], n)
	}
	// A zero serial means that no case has chosen a new assignment.
	if next.Serial != 0 {
		step.Change = &state.StateChange{Operation: p.Enter(p.Operation.Phase)}
		assign(step.Change, next)
	}
	p.Add(step)
}

// finalizeReason returns the reason to finalize the upgrade now, or an empty string if there is none.
func (p *planner) finalizeReason() string {
	fallback := p.upgrade.Fallback
	if _, inSpec := p.Spec.Node(fallback); !inSpec {
		return fmt.Sprintf("node %s is no longer in the spec", fallback)
	}
	if !p.Serves(p.Record.Primary) {
		return "" // a rollback to the fallback may be the only remedy
	}
	if !p.Observed.Now.Before(Deadline(p.Record)) {
		return "postgres.rollback_window has passed"
	}
	// Wait after a change of primary, because NotSentWALFor includes the time during which the new primary was a
	// standby.
	if d := p.Record.Decisions; len(d) > 0 && p.Observed.Now.Sub(d[len(d)-1].At) < standbyWaitLimit {
		return ""
	}
	// Availability takes priority over the rollback: if commits lack standbys, the fallback must become one.
	replicating := 0
	witnesses := slices.DeleteFunc(slices.Clone(p.Spec.Nodes), func(n spec.Node) bool { return !n.IsWALWitness() })
	for _, n := range slices.Concat(p.standbys(), witnesses) {
		if p.mayConfirm(n) && p.Observed.Nodes[n.Name].NotSentWALFor < standbyWaitLimit {
			replicating++
		}
	}
	replication := p.Spec.Replication
	needsStandbys := replication.Mode == spec.ModeQuorum && replication.OnStandbyLoss != spec.OnStandbyLossDegrade
	if needsStandbys && replicating < replication.SyncStandbys {
		return fmt.Sprintf("commits have waited for a standby for %s, and need node %s", spec.Duration(standbyWaitLimit), fallback)
	}
	return ""
}

func (p *planner) finalize(reason string) *state.StateChange {
	message := fmt.Sprintf("finalizing the upgrade: standby %s leaves PostgreSQL %d, and a rollback is no longer possible",
		p.upgrade.Fallback, p.upgrade.From.Version)
	p.upgrade.Fallback = ""
	change := p.enter(finalize)
	change.Operation.Event = event(state.Info, message, reason)
	return change
}

// Finalize returns the change that begins to upgrade the fallback, after which a rollback is impossible. It returns an
// error if no upgrade is in the trial phase, or if operation.CheckStart fails.
func Finalize(rec *state.Record, by string) (state.StateChange, error) {
	p, err := inTrial(rec, state.Observed{})
	if err != nil {
		return state.StateChange{}, err
	}
	return *p.finalize("requested by " + by), nil
}

// inTrial returns a planner for an operator's request to finalize or roll back. It returns an error if no upgrade is in
// the trial phase, or if operation.CheckStart fails. The planner must not be used if there is an error.
func inTrial(rec *state.Record, obs state.Observed) (*planner, error) {
	switch op := rec.ActiveOperation(Name); {
	case op == nil:
		return nil, errors.New("no major upgrade is in progress")
	case op.Phase.Name == finalize.Name, op.Phase.Name == cleanUp.Name:
		return nil, fmt.Errorf("%s is already being finalized, and no standby is kept on the old version", op.Title())
	case op.Phase.Name == rehearse.Name, op.Phase.Name == wait.Name:
		return nil, fmt.Errorf("%s has changed nothing yet: to withdraw it, set postgres.version back to %d",
			op.Title(), rec.Upgrade.From.Version)
	case op.Phase.Name != trial.Name:
		return nil, op.Conflict()
	default:
		in := operation.Input{Operation: *op, Spec: rec.Spec, Written: rec.Spec, Record: rec, Observed: obs}
		return newPlanner(in), cmp.Or(operation.CheckParams[Params](*op), operation.CheckStart(rec))
	}
}

// planCleanUp ends the upgrade when no node has files of the old system.
func (p *planner) planCleanUp() {
	if p.allServe() && !p.hasLeftovers() {
		// The empty SetUpgrade removes the upgrade from the cluster state.
		p.Change = &state.StateChange{Operation: p.Finish(state.OutcomeDone, ""), Upgrade: &state.SetUpgrade{}}
	}
}
