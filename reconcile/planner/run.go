package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/release"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// ReadySteps returns the steps of a plan that the leader can begin now, because they wait for no other step or
// condition. If one of them begins a switchover, only one step is returned: a change of the sync set if there is one,
// and otherwise the switchover.
func ReadySteps(p Plan) []Step {
	var steps []Step
	for _, s := range p.Steps {
		if s.change != nil && len(s.After) == 0 && s.WaitingFor == "" {
			steps = append(steps, s)
		}
	}
	switchover := slices.IndexFunc(steps, func(s Step) bool { return s.change.BeginFailover != nil })
	if switchover < 0 {
		return steps
	}
	// Preparing a switchover can take minutes, and commits may be waiting for a new sync set.
	if sync := slices.IndexFunc(steps, func(s Step) bool { return s.Kind == state.StepSync }); sync >= 0 {
		return []Step{steps[sync]}
	}
	return []Step{steps[switchover]} // no other step may begin while clients are held
}

// Postpones reports whether a scheduled job must not start yet. That is the case if it would delay the next phase of an
// operation, which a series of jobs could do indefinitely, and for a backup from a server whose restart begins now.
func (p Plan) Postpones(job state.Job) bool {
	if job.Kind == state.JobVerify && p.displacer != "" {
		return true // it would be displaced at once
	}
	restarts := func(s Step) bool { return s.Kind == state.StepRestart && s.Node == job.Node }
	return p.reserved.Excludes(job.Claim()) || job.Kind == state.JobBackup && slices.ContainsFunc(ReadySteps(p), restarts)
}

// Displacement returns the update that stops a verification for a restore or a major upgrade, or nil. A verification can
// take hours, and nothing is lost if it runs later. p must have been computed from rec.
func (p Plan) Displacement(rec *state.Record) *state.OperationUpdate {
	// No operation advances in a paused cluster.
	if p.displacer == "" || !rec.Admits(state.ToChange) {
		return nil
	}
	for _, op := range rec.ActiveJobs() {
		if op.IsVerifying() && op.Phase.Cancel {
			return op.DisplaceJob(p.displacer)
		}
	}
	return nil
}

// StepsOfRun returns the steps of a plan in the form in which a run records them.
func StepsOfRun(p Plan) []state.RunStep {
	steps := make([]state.RunStep, len(p.Steps))
	for i, s := range p.Steps {
		steps[i] = state.RunStep{
			ID: s.ID, Kind: s.Kind, Node: s.Node, Summary: s.Summary,
			Reason: s.Reason, From: s.From, State: state.StepPending,
		}
		if s.Reason == inProgress { // a run outlives that state
			steps[i].Reason = ""
		}
	}
	return steps
}

// UpdateRun compares the current run with a new plan and returns the progress to record: which steps have begun, are
// done or are new. Without a current run, it begins one as soon as the plan has steps. The zero Progress means that
// there is nothing to record. p must have been computed from rec and obs.
//
// A step is done when the plan no longer has it and its outcome is observed. Any other step that is missing from the
// plan may reappear, and is therefore dropped only when the plan is empty. A restart, for instance, is not in the plan
// until the server has reported which settings need it.
func UpdateRun(rec *state.Record, obs state.Observed, p Plan) state.Progress {
	if !rec.Admits(state.ToChange) { // in a pause, operations only end: a scheduled switchover is dropped
		advances := func(c state.StateChange) bool { return c.Operation.Outcome == "" }
		return state.Progress{Operations: slices.DeleteFunc(slices.Clone(p.operationChanges), advances)}
	}
	progress := state.Progress{AwaitApply: newlyAwaitingApply(rec, obs, p), Operations: p.operationChanges}
	progress.Objects = rec.NewObjectProgress(obs.Nodes[rec.Primary].Report.Objects)
	// While a restore suspends planning, the absence of another step from the plan means nothing.
	suspended := restore.SuspendsPlanning(rec)
	finished := len(p.Steps) == 0 && !suspended
	trackWindow(&progress, rec, p, finished)
	known := []state.RunStep{}
	switch {
	case rec.Run != nil:
		progress.Run = rec.Run.ID
		known = rec.Run.Steps
	case len(p.Steps) > 0:
		progress.BeginRun = state.TriggerReconcile
	default:
		return progress
	}
	if rec.Run != nil && len(known) == 0 && slices.ContainsFunc(p.operationChanges, requestsRestart) {
		return progress // the next plan has the restarts, so the run numbers all steps in their order
	}
	completing := map[string]bool{} // by ID, the clones and upgrades whose server is still starting
	for _, s := range p.Steps {
		i := slices.IndexFunc(known, func(k state.RunStep) bool { return k.ID == s.ID })
		if id := includingStep(rec, s); i < 0 && id != "" {
			completing[id] = true
			continue
		}
		if i < 0 || isDescribedWrongly(known[i], s, rec.Term) {
			// The step is new, or its description is outdated and is replaced.
			progress.AddSteps = append(progress.AddSteps, StepsOfRun(Plan{Steps: []Step{s}})...)
		}
		unblocked := len(s.After) == 0 && s.WaitingFor == ""
		begun := unblocked && s.change == nil && hasAssignment(s, rec, obs)
		if begun && (i < 0 || known[i].State != state.StepRunning) {
			progress.Started = append(progress.Started, s.ID)
		}
	}
	incomplete := map[string]string{}
	for _, k := range known {
		// A running step that is now deferred has completed the part that needs no window.
		begun := k.State == state.StepRunning
		planned := slices.ContainsFunc(p.Steps, func(s Step) bool { return s.ID == k.ID && !(s.Deferred && begun) })
		onHold := suspended && k.Kind != state.StepRestore
		if planned || completing[k.ID] || onHold {
			continue
		}
		clone, replaced := replacingClone(k, p)
		switch failure := majorupgrade.StepFailure(k.ID, rec, obs); {
		case !begun && k.State != state.StepPending: // it has already ended
		case failure != "":
			incomplete[k.ID] = failure
			progress.Dropped = append(progress.Dropped, k.ID)
			progress.Incomplete = incomplete
		case (begun || needsNoCommand(k.Kind)) && outcomeSeen(k, rec, obs):
			progress.Done = append(progress.Done, k.ID)
			if k.Kind == state.StepRelease {
				progress.Events = append(progress.Events, release.Event(k.Node, obs.Nodes[k.Node].Report.ReleasedTo))
			}
		case replaced:
			// The server that runs after the clone would otherwise count as the outcome of this step.
			progress.Dropped = append(progress.Dropped, k.ID)
			if k.Kind == state.StepRewind {
				incomplete[k.ID] = "the node is cloned instead: " + clone.Reason
				progress.Incomplete = incomplete
			}
		case len(p.Steps) == 0:
			progress.Dropped = append(progress.Dropped, k.ID)
			if reason := incompleteReason(k, obs, p); begun && reason != "" {
				incomplete[k.ID] = reason
				progress.Incomplete = incomplete
			}
		}
	}
	progress.Finish = finished && !poolsDelayFinish(rec, obs, progress)
	if progress.Empty() {
		return state.Progress{}
	}
	return progress
}

// isDescribedWrongly reports whether the run's description of a step no longer fits the planned step s, in the current term.
func isDescribedWrongly(known state.RunStep, s Step, term uint64) bool {
	if known.Predates(term) {
		return true
	}
	switch s.Kind {
	case state.StepClone:
		return s.From != known.From
	case state.StepSync:
		// One run can assign several sync sets. While the step only waits, the plan names the final set instead.
		assignsSet := s.change != nil && s.change.Sync != nil
		return assignsSet && s.Summary != known.Summary
	}
	return false
}

// replacingClone returns the planned clone that discards the data directory on which an unfinished step works.
func replacingClone(s state.RunStep, p Plan) (clone Step, found bool) {
	switch s.Kind {
	case state.StepRewind, state.StepStart, state.StepFollow:
	case state.StepConfigure, state.StepRestart:
		if s.State != state.StepRunning {
			return Step{}, false // it may be needed after the clone
		}
	default:
		return Step{}, false
	}
	i := slices.IndexFunc(p.Steps, func(planned Step) bool { return planned.ID == state.StepClone.ID(s.Node) })
	if i < 0 {
		return Step{}, false
	}
	return p.Steps[i], true
}

func requestsRestart(c state.StateChange) bool { return len(c.RequestRestart) > 0 }

// includingStep returns the ID of the running step that s is a part of, or an empty string. The clone or the upgrade of
// a node includes the first start of its server, because the plan that the operator reviewed has no separate step for
// that start.
func includingStep(rec *state.Record, s Step) string {
	for _, id := range []string{state.StepClone.ID(s.Node), state.StepUpgrade.ID(s.Node)} {
		if s.Kind == state.StepStart && stateInRun(rec, id) == state.StepRunning {
			return id
		}
	}
	return ""
}

// hasAssignment reports whether the node that executes a step has its current assignment. If the node's latest report
// predates that assignment, the step may not be running: the node may have failed since.
func hasAssignment(s Step, rec *state.Record, obs state.Observed) bool {
	return s.Kind == state.StepFailover || obs.Nodes[s.Node].HasReceived(rec.Assignments[s.Node])
}

// reportsAfterApply is how long after an apply the reports of an occupied data directory are ignored. An earlier report
// may show files that an operator moved away just before ramctrl apply. Reports of a node that joined after the apply
// are never ignored.
const reportsAfterApply = 3 * time.Second

// newlyAwaitingApply returns the nodes that must be added to Record.AwaitingApply. Their data directory is occupied by
// other files, and is not created until an operator applies a spec again.
func newlyAwaitingApply(rec *state.Record, obs state.Observed, p Plan) (nodes []string) {
	if len(rec.History) == 0 {
		return nil
	}
	accepted := rec.History[len(rec.History)-1].At
	for _, b := range p.Blocked {
		current := rec.Members[b.Node].JoinedAt.After(accepted) ||
			obs.Now.Sub(accepted)-obs.Nodes[b.Node].SinceReport >= reportsAfterApply
		if b.AwaitsApply && current && !slices.Contains(rec.AwaitingApply, b.Node) {
			nodes = append(nodes, b.Node)
		}
	}
	return nodes
}

// needsNoCommand reports whether nodes execute a kind of step without a command from the leader. Such a step may
// complete before the leader has seen it begin.
func needsNoCommand(kind state.StepKind) bool {
	switch kind {
	case state.StepJoin, state.StepStart, state.StepFollow, state.StepPrewarm, state.StepSlots, state.StepObjects,
		state.StepFailover, state.StepRewind:
		return true
	}
	return false
}

// outcomeSeen reports whether the latest observation shows the outcome of a step. A step's absence from the plan is not
// enough: the node may have become unreachable, or a failover may have intervened.
func outcomeSeen(s state.RunStep, rec *state.Record, obs state.Observed) bool {
	view, assigned := obs.Nodes[s.Node], rec.Assignments[s.Node]
	data := view.Report.Data
	// The node has the data directory that it was assigned; the generation increases with each new one.
	hasCopy := view.Reachable && data.State == pg.DirCluster && data.Generation >= assigned.Data.Generation
	_, member := rec.Members[s.Node]
	switch s.Kind {
	case state.StepJoin:
		return member
	case state.StepLeave:
		return !member
	case state.StepInit:
		return rec.SystemID != 0
	case state.StepAdopt:
		return rec.SystemID != 0 && hasCopy
	case state.StepRelease:
		return view.Report.ReleasedTo != ""
	case state.StepClone:
		return hasCopy && assigned.Role() == state.RoleStandby
	case state.StepRestore:
		if succeeded, known := restore.StepSucceeded(s, rec, obs); known {
			// The step belongs to a restore of the cluster. Any other creates a new cluster from a backup.
			return succeeded
		}
		return hasCopy && view.Running() && assigned.Restore() != nil
	case state.StepConfigure:
		return view.Reachable && isConfigured(view, assigned) && view.Report.RejectedReload == nil
	case state.StepStart:
		return view.Running()
	case state.StepRewind:
		rewound := view.Reachable && data.RewoundForTerm != 0 && data.RewoundForTerm == assigned.Term
		runsAsStandby := view.Running() && view.Report.Server.Recovery
		return (rewound || runsAsStandby) && !data.Rewinding
	case state.StepRestart:
		return view.HasApplied(assigned) && !view.Report.AwaitsRestart(assigned) && view.Report.Unserved() == nil
	case state.StepFollow: // the step of an earlier term names another primary
		return view.Follows(assigned) && (!s.Predates(rec.Term) || s.State != state.StepRunning)
	case state.StepSlots:
		// The primary has created the declared logical slots, or a standby has its copies of them.
		server := view.Report.Server
		isWritablePrimary := s.Node == rec.Primary && !server.Recovery
		needsSlots := isWritablePrimary || len(rec.Slots) > 0
		if !needsSlots || !view.Running() {
			return false
		}
		return len(assigned.SlotsToCreate(server, rec.Slots)) == 0 && len(rec.Slots.Lasting().MissingOn(server)) == 0
	case state.StepObjects:
		report := currentObjects(rec, obs)
		return s.Node == rec.Primary && report != nil && !objectsFailed(report)
	case state.StepSync:
		return s.Node == rec.Primary && rec.Sync.Settled()
	case state.StepPrewarm:
		return view.Report.Cache.Finished() != 0 && view.Report.Cache.Problem == ""
	case state.StepPrune:
		last, _ := rec.LastJobOf(func(o state.Operation) bool {
			return o.Job.Kind == state.JobPrune && state.StepPrune.ID(o.Job.Schedule) == s.ID
		})
		return last.Outcome == state.OutcomeDone
	case state.StepRetire:
		return view.Reachable && view.Report.Retired
	case state.StepUpgrade:
		return majorupgrade.StepSucceeded(s, rec)
	case state.StepFailover:
		primary := obs.Nodes[rec.Primary]
		return primary.Reachable && primary.Report.OpenToApplications()
	}
	return true // The command that began the step also completed it.
}

// objectsFailed reports whether a problem has left declared objects unfinished, such as a failed comparison or a missing
// password file. No statement is planned for such objects, so their step leaves the plan.
func objectsFailed(r *state.ObjectReport) bool {
	return len(r.Unfinished) > 0 && len(r.Problems)+len(r.Conflicts)+len(r.Held) > 0
}

// incompleteReason returns why a step that has begun was not seen to complete, given a plan without steps. The result
// is empty if the cluster has converged without the step, for example because a failover has replaced the step.
func incompleteReason(s state.RunStep, obs state.Observed, p Plan) string {
	switch {
	case s.Node != "" && !obs.Nodes[s.Node].Reachable:
		return fmt.Sprintf("node %s is unreachable; the remaining work is planned again when it is back", s.Node)
	case len(p.Blocked) > 0:
		return "the plan is blocked; the remaining work is planned again when the blocker is resolved"
	}
	return ""
}

// trackWindow records in progress whether the current run has started or stopped waiting for a window, and whether the
// revision's rollout is complete.
func trackWindow(progress *state.Progress, rec *state.Record, p Plan, finished bool) {
	var recorded *state.WindowWait
	if rec.Run != nil {
		recorded = rec.Run.Window
	}
	switch {
	case !p.AwaitsWindow():
		progress.Resumed = recorded != nil
	case recorded == nil || *recorded != *p.Window:
		progress.Window = p.Window
	}
	if rec.Rollout != nil && finished && len(p.Blocked) == 0 {
		progress.RolledOut = rec.Revision
	}
}
