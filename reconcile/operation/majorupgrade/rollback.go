package majorupgrade

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

var rollbackStepID = state.StepUpgrade.ID("roll-back")

func (p *planner) rollbackStep(reason string) operation.Step {
	return operation.Step{
		ID: rollbackStepID, Kind: state.StepUpgrade, Reason: reason,
		Summary: fmt.Sprintf("return to PostgreSQL %d", p.upgrade.From.Version),
	}
}

// abort plans a rollback before ram has run any server of the new system. No write of the old system is lost: the primary
// restarts with its old data directory or, if its node has failed, is replaced by a failover.
func (p *planner) abort(outcome state.Outcome, reason string) {
	rec := p.Record
	upgrade := &p.upgrade
	upgrade.Stage = state.UpgradeRevert
	upgrade.Fallback = ""
	p.params.Outcome = outcome
	change := p.enter(rollBack)
	term := rec.Term
	if rec.Upgraded() {
		// The switch has replaced the system and the sync sets, so a further term restores both.
		change.Upgrade.Switch = upgrade.From.ID
		change.Reset = p.reset(rec.Primary, state.UnusedSystem, p.params.Sync)
		term++
	}
	effect := "no write was lost"
	if p.mayHaveNewWrites() || slices.ContainsFunc(p.standbys(), func(n spec.Node) bool { return p.hasRun(n.Name) }) {
		effect = "any data directory that was started without ram is kept"
	}
	change.Operation.Message = fmt.Sprintf("the upgrade to PostgreSQL %d was rolled back, and %s: %s",
		upgrade.To.Version, effect, reason)
	change.Operation.Event = event(state.Warning, fmt.Sprintf("rolling back to PostgreSQL %d", upgrade.From.Version), reason)
	primary := p.primaryOn(upgrade.From, rec.Primary, term, p.params.Sync.Current)
	assign(change, primary)
	for _, n := range p.standbys() {
		assign(change, p.standbyOf(primary, n))
	}
	s := p.rollbackStep(reason)
	s.Change = change
	p.Add(s)
}

// RollbackPlan describes a rollback after writes on the new version.
type RollbackPlan struct {
	// Node becomes the primary, with the major version To instead of From.
	Node string `json:"node"`
	From int    `json:"from"`
	To   int    `json:"to"`
	// Since is when the old primary was assigned to stop. All transactions of the old version are kept, and all of the
	// new version are discarded.
	Since time.Time `json:"since"`
	// WAL is how much WAL the new version has written, as far as the nodes have reported.
	WAL pg.Bytes `json:"wal_bytes"`
	// Cloned are the nodes that keep their upgraded data directory under another name, and are cloned from Node.
	Cloned []string `json:"cloned"`
}

// Rollback returns the change that begins a rollback to the fallback, and a description of its effects. It returns an
// error if no upgrade is in the trial phase, if operation.CheckStart fails, or if the fallback is not running with all
// WAL of the old system.
//
// The change begins a failover to fence the primary, but prevents that failover from completing. If the fallback is
// lost before it is promoted, the failover completes on the new version instead, and nothing is discarded.
//
// primaryStopped is the operator's confirmation that the primary's server is stopped. It is needed only if the
// primary's ramd is unreachable, and too few of its standbys can promise.
func Rollback(
	rec *state.Record, obs state.Observed, by string, primaryStopped bool,
) (state.StateChange, RollbackPlan, error) {
	p, err := inTrial(rec, obs)
	if err != nil {
		return state.StateChange{}, RollbackPlan{}, err
	}
	u := p.upgrade
	if !p.hasAllOldWAL(u.Fallback) {
		return state.StateChange{}, RollbackPlan{}, fmt.Errorf("node %s, which was kept on PostgreSQL %d, is not "+
			"running with the data from before the upgrade: repair it, or restore a backup into a new cluster",
			u.Fallback, u.From.Version)
	}
	plan := RollbackPlan{Node: u.Fallback, From: u.To.Version, To: u.From.Version, Since: u.StoppedAt}
	for _, n := range p.dataNodes() {
		if r := obs.Nodes[n.Name].Report; !rec.OnOldVersion(n.Name) {
			plan.Cloned = append(plan.Cloned, n.Name)
			plan.WAL = max(plan.WAL, p.params.Start.Behind(r.Server.LSN))
		}
	}
	p.params.RollbackBy = by
	p.params.PrimaryStopped = primaryStopped
	change := p.enter(stopWrites)
	if rec.Failover == nil {
		// Begin a failover without a target or accepted risks, in which the primary shuts down cleanly (Drain).
		begin := failover.BeginRequested(rec, state.KindFailover, "", failover.Consent{})
		begin.Failover.Reason = "the upgrade is rolled back"
		for i, a := range begin.Assignments {
			if a.Node == rec.Primary {
				begin.Assignments[i].Duty = state.Drain(a.Duty.Replay)
			}
		}
		change.BeginFailover = begin
	}
	return *change, plan, nil
}

// planStopWrites promotes the fallback as soon as the new system can no longer acknowledge writes.
func (p *planner) planStopWrites() {
	upgrade := &p.upgrade
	step := p.rollbackStep("requested by " + p.params.RollbackBy)
	step.Effect = operation.Effect{Kind: operation.PromotesFallback, Node: upgrade.Fallback}
	_, inSpec := p.Spec.Node(upgrade.Fallback)
	fallbackLost := !p.hasAllOldWAL(upgrade.Fallback) && p.inPhaseFor() > 2*p.Spec.Failover.Lease.Std()
	switch {
	case p.Record.Failover == nil:
		p.abandonRollback("a failover has completed meanwhile: run ramctrl upgrade rollback again")
		return
	case !inSpec, fallbackLost:
		p.abandonRollback(fmt.Sprintf("node %s is not available", upgrade.Fallback))
		return
	case p.primaryLost() && p.fence().Objection(p.Record).Is(promotion.RunsWithoutLease):
		// No timeout ends this state, and the phase excludes the commands that would.
		p.abandonRollback(fmt.Sprintf("PostgreSQL on node %s may still accept writes, because its ramd does not "+
			"respond and too few standbys have disconnected from it: start ramd there and repeat the command, or "+
			"stop that server and run ramctrl upgrade rollback --old-primary-stopped", p.Record.Failover.OldPrimary))
		return
	case !p.hasAllOldWAL(upgrade.Fallback):
		step.WaitingFor = fmt.Sprintf("PostgreSQL on node %s to run", upgrade.Fallback)
	case !p.fenced():
		step.WaitingFor = fmt.Sprintf("PostgreSQL on node %s to stop", p.Record.Failover.OldPrimary)
	default:
		step.Change = p.promoteFallback()
	}
	p.Add(step)
}

// abandonRollback returns to the trial, in which the failover that the rollback has begun may complete.
func (p *planner) abandonRollback(reason string) {
	p.Change = p.enter(trial)
	p.Change.Operation.Event = event(state.Warning, "the rollback was abandoned, and nothing was discarded", reason)
}

// fence returns the evidence on whether the primary of the new system can still acknowledge writes.
func (p *planner) fence() state.FenceEvidence {
	return state.FenceEvidence{Input: failover.GatherInput(p.Record, p.Observed), ConfirmedStopped: p.params.PrimaryStopped}
}

// primaryLost reports whether the primary of the new system has been unreachable for longer than its lease and the
// grace period, and the standbys that are reachable have disconnected from it.
func (p *planner) primaryLost() bool {
	in := p.fence().Input
	connected := slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Reachable && !n.Promised })
	leaseOver := p.Observed.Primary.FailoverFor > p.Record.LongestLease()+liveness.ShutdownWait(p.Record)
	return p.lost(in.OldPrimary.Node) && leaseOver && !connected
}

// fenced reports whether the primary of the new system can no longer acknowledge writes (S1). Even if the promises of its
// standbys show that, it is given the time to stop, because clients could still read the writes that are discarded.
func (p *planner) fenced() bool {
	fence := p.fence()
	stoppedOrLost := fence.Input.OldPrimary.Dead || p.primaryLost()
	return stoppedOrLost && fence.Objection(p.Record) == nil
}

// promoteFallback returns the change that switches the cluster back to the old system. As after a restore, the sync
// set is never weaker than the spec, so in quorum mode commits wait until ordinary planning has added a clone to it.
func (p *planner) promoteFallback() *state.StateChange {
	upgrade := &p.upgrade
	term := p.Record.Term + 1
	node := upgrade.Fallback
	upgrade.Stage = state.UpgradeRevert
	upgrade.Fallback = ""
	p.params.Outcome = state.OutcomeCanceled
	change := p.enter(rollBack)
	// No standby has the data of the old system, so none is available for the sync set.
	set, _ := failover.SyncSetAmong(p.Topology().Under(node), node, func(string) bool { return false })
	set = failover.BlockingIfEmpty(set, node)
	change.Upgrade.Switch = upgrade.From.ID
	change.Reset = p.reset(node, state.FallbackData, state.SyncState{Current: set})
	change.Reset.Fence = new(p.fence())
	change.Reset.Timeline = upgrade.Timeline + 1
	change.Reset.DiscardSlots = fmt.Sprintf("the rollback of the upgrade has returned to %s", upgrade.Checkpoint)
	update := change.Operation
	update.Message = fmt.Sprintf("the upgrade to PostgreSQL %d was rolled back by %s",
		upgrade.To.Version, p.params.RollbackBy)
	update.Warning = fmt.Sprintf("the writes since %s are discarded; the upgraded data directories are kept",
		upgrade.StoppedAt.UTC().Format(time.RFC3339))
	update.Event = event(state.Warning, update.Message, update.Warning)
	primary := p.primaryOn(upgrade.From, node, term, set)
	primary.Grant.Timeline = change.Reset.Timeline
	assign(change, primary)
	for _, n := range slices.DeleteFunc(p.dataNodes(), func(n spec.Node) bool { return n.Name == node }) {
		a := p.standbyOf(primary, n)
		a.Duty = state.Detach(state.Replay{}) // until the primary accepts connections
		assign(change, a)
	}
	return change
}

// planRollback ends the upgrade when every node runs the old system again. The spec may still have the new version, so
// the upgrade is marked as halted until an operator retries it.
func (p *planner) planRollback() {
	upgrade := p.upgrade
	wanted := state.SystemOf(p.Written)
	halted := state.Upgrade{From: upgrade.From, To: wanted, Halted: p.Operation.Message}
	if wanted.Version == upgrade.To.Version && p.params.Outcome == state.OutcomeFailed {
		p.Block("", "%s", halted.DescribeHalt())
	}
	if p.Busy || !p.allServe() || p.hasLeftovers() {
		// Once the primary serves, ordinary planning has the steps for the remaining work.
		if !p.Serves(p.Record.Primary) {
			p.Add(p.rollbackStep(p.Operation.Message))
		}
		return
	}
	p.Change = &state.StateChange{
		Operation: p.Finish(cmp.Or(p.params.Outcome, state.OutcomeFailed), ""), Upgrade: &state.SetUpgrade{},
	}
	if wanted.Version != upgrade.To.Version {
		halted.Halted = "" // an upgrade to another version is not a repetition
	}
	if wanted.Version > upgrade.From.Version {
		// Otherwise the spec has the old version again, and the empty SetUpgrade removes the upgrade.
		p.Change.Upgrade.Upgrade = &halted
	}
}
