package planner

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/operation/release"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
)

// OperationKinds lists every kind of operation except jobs, in planning order. It must not be modified.
var OperationKinds = []*operation.Kind{
	&restore.Kind, &release.Kind, &adopt.Kind, &tlsrollout.Kind, &secrets.Kind, &minorupgrade.Kind, &majorupgrade.Kind,
	&switchover.Kind, &switchover.ScheduledKind, &switchover.FailoverKind,
}

// CancelOperation returns the change that cancels an operation. It returns an error if the operation has ended, follows
// from the spec, or cannot be canceled in its current phase.
func CancelOperation(rec *state.Record, obs state.Observed, op state.Operation, by string) (state.StateChange, error) {
	i := slices.IndexFunc(OperationKinds, func(k *operation.Kind) bool { return k.Name == op.Kind })
	switch {
	case !op.InProgress():
		return state.StateChange{}, fmt.Errorf("%s has already ended (%s)", op.Title(), op.Outcome)
	case op.Job != nil && op.Phase.Cancel:
		return state.StateChange{Operation: op.CancelJob(by)}, nil
	case i >= 0 && OperationKinds[i].Implied != nil:
		return state.StateChange{}, fmt.Errorf("%s follows from the spec: change the spec, or use ramctrl spec rollback",
			op.Title())
	case i < 0 || !op.Phase.Cancel:
		return state.StateChange{}, fmt.Errorf("%s cannot be canceled while it is %s", op.Title(), op.Phase.Summary)
	}
	if err := OperationKinds[i].Check(op); err != nil {
		return state.StateChange{}, err
	}
	return OperationKinds[i].Cancel(operation.Input{Operation: op, Spec: rec.Spec, Record: rec, Observed: obs}, by)
}

// activeOperation is an operation that contributes steps to a plan.
type activeOperation struct {
	kind *operation.Kind
	state.Operation
	// exclusive is set if the operation suspends ordinary planning and all other operations.
	exclusive bool
}

// operationPlanner adds the steps of operations.
type operationPlanner struct {
	*cluster
	out     *builder
	targets *assigner
	pending []activeOperation // not planned yet
}

// activeOperations returns the operations in progress, and those that the desired spec implies. Jobs are omitted. An
// operation that this version of ramd cannot carry out is included, but only adds a blocker.
func (d *cluster) activeOperations() (active []activeOperation) {
	for _, op := range d.rec.Operations {
		known := slices.ContainsFunc(OperationKinds, func(k *operation.Kind) bool { return k.Name == op.Kind })
		if op.InProgress() && op.Job == nil && !known { // the node of a job rejects an unknown kind
			active = append(active, unsupported(op, operation.Unsupported(op, "its kind is unknown")))
		}
	}
	for _, kind := range OperationKinds {
		op := d.rec.ActiveOperation(kind.Name)
		summary := ""
		if op != nil {
			if err := kind.Check(*op); err != nil {
				active = append(active, unsupported(*op, err))
				continue
			}
		}
		if kind.Implied != nil {
			summary = kind.Implied(operation.Input{Spec: d.desired, Written: d.written, Record: d.rec, Observed: d.obs})
		}
		suspended := slices.ContainsFunc(active, func(op activeOperation) bool { return op.exclusive })
		if op == nil && summary != "" && !suspended {
			// It has no ID until addResult starts it.
			op = &state.Operation{Kind: kind.Name, Summary: summary, Phase: kind.Phases[0]}
		}
		if op != nil {
			// An implied operation that the spec no longer requires is about to end, and so suspends nothing.
			withdrawn := kind.Implied != nil && summary == ""
			exclusive := op.Phase.Locks.Excludes(state.ToPlan) && !withdrawn
			active = append(active, activeOperation{kind, *op, exclusive})
		}
	}
	return active
}

// unsupported returns an operation that only reports why it does not advance. Its locks remain in effect.
func unsupported(op state.Operation, err error) activeOperation {
	kind := &operation.Kind{Name: op.Kind, NeverSuspended: true, Next: func(operation.Input) (r operation.Result) {
		r.Block("", "%s", err)
		return r
	}}
	return activeOperation{kind, op, op.Phase.Locks.Excludes(state.ToPlan)}
}

// planOperations plans the operations that match and have not been planned yet.
func (d *operationPlanner) planOperations(match func(activeOperation) bool) {
	// busy is set if a step that is already in the plan can make progress now.
	busy := slices.ContainsFunc(d.out.plan.Steps, func(s Step) bool {
		return len(s.After) == 0 && s.WaitingFor == "" && !failing(s, d.obs.Nodes[s.Node].Report)
	})
	for _, op := range d.pending {
		if match(op) {
			in := d.targets.operationInput()
			in.Operation = op.Operation
			in.Busy = busy
			d.addResult(op.Operation, op.kind.Next(in))
		}
	}
	d.pending = slices.DeleteFunc(d.pending, match)
}

// failing reports whether the last attempt to execute a step has failed. Operations do not wait for such a step, because
// they may be the remedy: a server cannot load the libraries of a later minor release until it is upgraded.
func failing(s Step, r state.Report) bool {
	runsSQL := s.Kind == state.StepObjects || s.Kind == state.StepSlots
	sqlFails := r.Objects != nil && len(r.Objects.Problems)+len(r.Objects.Conflicts) > 0
	return r.Problem != nil || runsSQL && sqlFails
}

// addResult adds the steps, blockers and warnings of an operation to the plan, and the change that it makes outside of
// any step if the locks for that change are available.
func (d *operationPlanner) addResult(op state.Operation, r operation.Result) {
	for _, s := range r.Steps {
		if len(s.Settings) > 0 {
			d.out.addSettingChanges(s.Node, s.Settings)
		}
		step := d.out.stepOf(d.awaitLocks(s))
		unblocked := s.WaitingFor == "" && len(s.After) == 0
		// A step that needs nothing from the leader is in progress, and no longer waits for a maintenance window.
		begun := unblocked && s.Change == nil
		step.elective = op.Elective() && !begun
		d.out.addStep(step)
		if unblocked && !d.out.isDeferred(s.ID) {
			// Otherwise a series of scheduled jobs could keep the locks from it; see Plan.Postpones.
			d.reserveLocks(op, s.Change)
		}
	}
	if op.Kind == restore.Name && op.Phase.Cancel {
		// The staged copies may need the disk space of a verification, long before the restore needs its locks.
		d.out.plan.displacer = op.Title()
	}
	d.out.addFindings(r)
	if r.Change == nil {
		return
	}
	if op.ID == 0 { // the first update of an implied operation starts it
		u := r.Change.Operation
		completed := slices.ContainsFunc(d.rec.Operations, func(o state.Operation) bool {
			return o.Kind == op.Kind && o.Revision == d.rec.Revision && o.Outcome == state.OutcomeDone
		})
		if u.Outcome != "" || completed {
			// It would end without having begun, or has already been completed for this revision.
			return
		}
		u.Kind = op.Kind
		u.Summary = op.Summary
	}
	d.reserveLocks(op, r.Change)
	if d.rec.AdmitUpdate(*r.Change.Operation) == nil {
		d.out.plan.operationChanges = append(d.out.plan.operationChanges, *r.Change)
	}
}

// awaitLocks makes a step wait if it enters a phase whose locks are not available.
func (d *operationPlanner) awaitLocks(s operation.Step) operation.Step {
	if s.Change == nil || s.Change.Operation == nil {
		return s
	}
	if conflict, ok := errors.AsType[*state.Conflict](d.rec.AdmitUpdate(*s.Change.Operation)); ok {
		s.Change = nil
		s.WaitingFor = conflict.Awaited
	}
	return s
}

// reserveLocks records the locks of the phase that a change of an operation enters, if any. The change may be nil.
func (d *operationPlanner) reserveLocks(op state.Operation, c *state.StateChange) {
	if c == nil || c.Operation == nil {
		return
	}
	locks := c.Operation.Phase.Locks
	d.out.plan.reserved = d.out.plan.reserved.With(locks)
	if locks.Excludes(state.Job{Kind: state.JobVerify}.Claim()) {
		d.out.plan.displacer = op.Title()
	}
}
