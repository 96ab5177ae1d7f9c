package restore

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// reportOn returns a node's report on a task, or the zero report if it is unreachable or has reported on another.
func reportOn(id state.StagingID, view state.NodeView) state.StagingReport {
	if r := view.Report.Staging; view.Reachable && r != nil && r.ID == id {
		return *r
	}
	return state.StagingReport{}
}

func (p *planner) report(node string) state.StagingReport {
	return reportOn(stagingID(p.Record, p.Operation.ID, p.params, node), p.Observed.Nodes[node])
}

// failure returns why an uncommitted restore cannot succeed, or an empty string.
func (p *planner) failure() string {
	if p.params.Hold {
		// An older leader has begun it during an upgrade. It must not be committed without the operator.
		return holdRemoved
	}
	if err := checkNode(p.Record, p.params.Node); err != nil {
		return err.Error()
	}
	if r := p.report(p.params.Node); r.State == state.StagingFailed {
		return fmt.Sprintf("node %s could not stage the restored data: %s", p.params.Node, r.Error)
	}
	return ""
}

// planFailure ends a restore that cannot succeed. That takes a step if the primary must be assigned to start again,
// because only a step can carry assignments.
func (p *planner) planFailure() {
	change := discard(p.Input, state.OutcomeFailed, p.failure())
	if len(change.Assignments) == 0 {
		p.Change = &change
		return
	}
	s := p.step(stepDiscard, p.Record.Primary, "discard the staged data")
	s.Change = &change
	p.Add(s)
}

func (p *planner) blockIfUnreachable() {
	if node := p.params.Node; p.Observed.Nodes[node].KnownUnreachable() {
		p.Block(node, "ramd on node %s is unreachable: start it to continue the restore, or run ramctrl operation "+
			"cancel %d and then ramctrl backup restore --node for another node", node, p.Operation.ID)
	}
}

// planStaging waits until the nodes have reached their goals, and then sets the next one.
func (p *planner) planStaging() {
	switch {
	case p.readyToCommit() && p.isOffline():
		p.planCommit()
		return
	case p.readyToCommit():
		p.planFence()
		return
	}
	p.addStagingSteps()
	own := p.report(p.params.Node)
	switch goal := p.params.Goal; {
	case own.State != state.StagingDone:
		p.blockIfUnreachable()
	case goal == state.StageFetch:
		p.afterFetch()
	case p.promotionOutdated():
		p.promote()
	case goal == state.StagePromote, own.Branch != p.params.Branch:
		// The copy has been promoted, for the first time or again, so the others must follow that branch.
		params := p.params.withGoal(state.StageFollow)
		params.Branch = own.Branch
		p.Update(p.update(p.stagePhase(), params))
	}
}

func (p *planner) addStagingSteps() {
	source := p.params.Source
	for _, n := range p.dataNodes() {
		view := p.Observed.Nodes[n.Name]
		if n.Name != p.params.Node && p.hasDroppedOut(n.Name) {
			continue
		}
		s := p.step(stepStage, n.Name, fmt.Sprintf("stage backup %s on node %s", source.Backup, n.Name))
		s.From = "repository " + source.Repository
		if !view.Reachable {
			s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", n.Name)
		} else if p.Observed.Nodes[p.params.Node].KnownUnreachable() {
			s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", p.params.Node)
		} else if verification := p.Record.VerificationOn(n.Name); verification != nil {
			s.WaitingFor = verification.Title() + " to free its disk space"
		}
		p.Add(s)
	}
}

// afterFetch sets the goal that follows the fetch. A restore to the end of the archive first stops the primary, once no
// standby is worth waiting for.
func (p *planner) afterFetch() {
	switch {
	case p.isOffline() || !p.params.Source.IncludesLatestWrites():
		p.promote()
	case !p.awaitsStandbys():
		p.planFence() // the end of the archive moves until the primary stops
	}
}

// promote reserves a timeline, and has the copy of the future primary promoted to it.
func (p *planner) promote() {
	params := p.params.withGoal(state.StagePromote)
	params.SecretsVersion = p.Record.Rotation.Version
	params.Timeline = max(failover.NextTimeline(p.Record, p.Observed), p.report(params.Node).NextTimeline)
	p.Change = &state.StateChange{Operation: p.update(p.stagePhase(), params), ReserveTimeline: params.Timeline}
}

// promotionOutdated reports whether the copy must be promoted again. Its timeline must be the highest, because a
// recovery follows the highest one in the archive, and its superuser must have the current password.
func (p *planner) promotionOutdated() bool {
	inRepository := p.report(p.params.Node).NextTimeline > p.params.Timeline
	failedOver := failover.NextTimeline(p.Record, p.Observed) > p.params.Timeline+1
	return inRepository || failedOver || p.params.SecretsVersion != p.Record.Rotation.Version
}

func (p *planner) readyToCommit() bool {
	return p.isStaged(p.params.Node) && !p.promotionOutdated() && !p.awaitsStandbys()
}

// isStaged reports whether a node's copy ends with the WAL of the promotion.
func (p *planner) isStaged(node string) bool {
	r := p.report(node)
	return p.params.Goal == state.StageFollow && r.State == state.StagingDone && r.Branch == p.params.Branch
}

// awaitsStandbys reports whether another node is worth waiting for. While writes are stopped, only those count that
// may confirm commits.
func (p *planner) awaitsStandbys() bool {
	t := p.Record.Topology().Under(p.params.Node)
	return slices.ContainsFunc(p.dataNodes(), func(n spec.Node) bool {
		if n.Name == p.params.Node || p.isOffline() && !t.MayConfirm(n, p.params.Node) {
			return false
		}
		return p.report(n.Name).State != state.StagingDone && !p.hasDroppedOut(n.Name)
	})
}

// hasDroppedOut reports whether a standby's copy will not be ready soon. Such a node is cloned after the commit.
func (p *planner) hasDroppedOut(node string) bool {
	r := p.report(node)
	stalled := r.Activity != nil && r.Activity.Stall != nil
	return r.State == state.StagingFailed || stalled || p.Observed.Nodes[node].KnownUnreachable()
}
