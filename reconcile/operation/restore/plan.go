package restore

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// planner computes the contribution of a restore to one plan.
type planner struct {
	operation.Input
	operation.Result
	params Params
}

// next plans the current phase. The first three cases follow the commit, after which the restore can no longer fail.
func next(in operation.Input) operation.Result {
	p := &planner{Input: in, params: operation.Params[Params](in.Operation)}
	switch {
	case p.In(activate):
		p.planActivation()
	case p.In(startPrimary):
		p.awaitPrimary()
	case p.In(rejoin):
		p.awaitStandbys()
	case p.failure() != "":
		p.planFailure()
	case p.isOffline() && p.needsFence():
		// Writes must be stopped in this phase, but a primary may still accept them.
		p.planFence()
	case p.In(stopWrites):
		p.awaitFence()
	default:
		p.planStaging()
	}
	return p.Result
}

// isOffline reports whether the restore is in a phase in which writes and ordinary planning are stopped.
func (p *planner) isOffline() bool { return p.Operation.Phase.Locks.Excludes(state.ToPlan) }

// stagePhase returns the phase in which staging continues.
func (p *planner) stagePhase() state.Phase {
	if p.isOffline() {
		return stageOffline
	}
	return stage
}

func (p *planner) update(phase state.Phase, params Params) *state.OperationUpdate {
	u := p.Enter(phase)
	u.Params = operation.Encode(params)
	return u
}

func (p *planner) inPhaseFor() time.Duration {
	history := p.Operation.History
	return p.Observed.Now.Sub(history[len(history)-1].At)
}

// dataNodes returns the nodes that stage a copy, sorted by ID.
func (p *planner) dataNodes() []spec.Node {
	lacksData := func(n spec.Node) bool { return !hasData(p.Record, n.Name) }
	return slices.DeleteFunc(spec.NodesByID(p.Record.Spec.Nodes), lacksData)
}

// The steps of a restore. The ID of each consists of its name, the operation and the node, separated by slashes.
const (
	stepStage    = "restore-stage"
	stepFence    = "restore-fence"
	stepActivate = "restore-activate"
	stepDiscard  = "restore-discard"
)

func (p *planner) step(name, node, summary string) operation.Step {
	return operation.Step{
		ID: fmt.Sprintf("%s/%d/%s", name, p.Operation.ID, node), Kind: state.StepRestore, Node: node, Summary: summary,
		Reason: "requested by " + p.Operation.By,
	}
}

// StepSucceeded reports whether a step that has left the plan has had its effect. known is false for a step that does
// not belong to a restore of the cluster.
func StepSucceeded(s state.RunStep, rec *state.Record, obs state.Observed) (succeeded, known bool) {
	report := obs.Nodes[s.Node].Report
	// last is the latest restore. Its Staged is empty until the commit, and Unfenced names a primary that was not seen
	// to stop. The generation of restored data is at least MinGeneration.
	var last Params
	for _, op := range rec.Operations {
		if op.Kind == Name {
			last = operation.Params[Params](op)
		}
	}
	switch name, _, _ := strings.Cut(s.ID, "/"); name {
	case stepStage:
		task, found := TaskOf(rec, s.Node)
		done := found && reportOn(task.ID, obs.Nodes[s.Node]).State == state.StagingDone
		return done || slices.Contains(last.Staged, s.Node), true
	case stepFence:
		return len(last.Staged) > 0 && last.Unfenced == "" || hasStoppedWriting(rec, obs, s.Node), true
	case stepActivate:
		return len(last.Staged) > 0 && report.Data.Generation >= rec.MinGeneration, true
	case stepDiscard:
		return true, true
	}
	return false, false
}
