package operator

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// OperationService lists and cancels operations of all kinds, and commits the changes with which other services start
// them.
type OperationService struct {
	store  statestore.Store
	leader Observer
	push   func(node string, a state.Assignment)
}

// operate commits the change that starts or cancels an operation, and pushes its assignments. It returns the new
// cluster state.
func (s *OperationService) operate(ctx context.Context, by string, change state.StateChange) (*state.Record, error) {
	after, err := s.store.ProposeRecord(ctx, state.Command{
		At: time.Now().UTC(), By: requestedBy(ctx, by),
		Operate: &change,
	})
	if err != nil {
		return nil, err
	}
	for _, a := range change.AllAssignments() {
		s.push(a.Node, a)
	}
	return after, nil
}

func findOperation(rec *state.Record, id uint64) (state.Operation, error) {
	op, found := rec.Operation(id)
	if !found {
		return state.Operation{}, api.Errorf(http.StatusNotFound,
			"there is no operation %d: see ramctrl operation list", id)
	}
	return op, nil
}

// Operations implements api.OperationService.
func (s *OperationService) Operations(context.Context) ([]state.Operation, error) {
	return s.store.Record().Operations, nil
}

// Operation implements api.OperationService.
func (s *OperationService) Operation(_ context.Context, id uint64) (api.OperationResponse, error) {
	rec, now := s.store.Record(), time.Now()
	op, err := findOperation(rec, id)
	if err != nil {
		return api.OperationResponse{}, err
	}
	end := cmp.Or(op.Finished, now)
	// A job runs on one node, which reports its progress. Other operations consist of the steps of plans.
	if op.Job != nil {
		response := api.OperationResponse{Operation: op, Elapsed: end.Sub(op.Started), Progress: noSteps()}
		if op.InProgress() {
			response.JobProgress = s.leader.Observed().ReportOf(op.Job)
		}
		return response, nil
	}
	run := state.Run{Steps: stepsDuring(rec, op)}
	progress := api.RunResponse{Run: run, StepElapsed: stepTimes(run, end)}
	// An elective operation waits for a maintenance window, which its progress then shows.
	if op.Elective() && rec.Run != nil {
		run.Window = rec.Run.Window
	}
	if op.InProgress() {
		progress = progressOf(s.leader, rec, run, now)
	}
	progress.Elapsed = end.Sub(op.Started)
	return api.OperationResponse{Operation: op, Elapsed: progress.Elapsed, Progress: progress}, nil
}

// noSteps returns the progress of an operation that runs a job.
func noSteps() api.RunResponse { return api.RunResponse{Run: state.Run{Steps: []state.RunStep{}}} }

// stepsDuring returns the steps that were completed during an operation and, while it is in progress, the remaining
// steps of the current run. Of several steps with the same ID it returns the last.
func stepsDuring(rec *state.Record, op state.Operation) []state.RunStep {
	all, runs := state.Run{Steps: []state.RunStep{}}, rec.Runs
	if rec.Run != nil {
		runs = append(slices.Clip(runs), *rec.Run)
	}
	for _, run := range runs {
		for _, s := range run.Steps {
			during := !s.Finished.Before(op.Started) && (op.InProgress() || !s.Finished.After(op.Finished))
			remains := s.Finished.IsZero() && op.InProgress() && run.State == state.RunRunning
			if !during && !remains {
				continue
			}
			if i := all.Step(s.ID); i >= 0 {
				all.Steps[i] = s
			} else {
				all.Steps = append(all.Steps, s)
			}
		}
	}
	return all.Steps
}

// canceledByAdmin has the kinds of operations with which an admin recovers data, or protects a backup from deletion.
var canceledByAdmin = []state.OperationKind{
	restore.Name, state.OperationKind(state.JobExtract), state.OperationKind(state.JobKeep),
}

// CancelOperation implements api.OperationService.
func (s *OperationService) CancelOperation(ctx context.Context, r api.CancelOperationRequest) (state.Operation, error) {
	if !s.leader.ReadyToDecide() {
		return state.Operation{}, errNewLeader
	}
	rec := s.store.Record()
	op, err := findOperation(rec, r.ID)
	if err != nil {
		return op, err
	}
	if slices.Contains(canceledByAdmin, op.Kind) {
		if err := api.RequireAdmin(ctx, "canceling "+op.Title()); err != nil {
			return op, err
		}
	}
	change, err := planner.CancelOperation(rec, s.leader.Observed(), op, requestedBy(ctx, r.By))
	if err != nil {
		return op, conflict(err)
	}
	if r.DryRun {
		return op, nil
	}
	if rec, err = s.operate(ctx, r.By, change); err != nil {
		return op, err
	}
	return findOperation(rec, r.ID)
}

// errNewLeader uses an HTTP status that makes ramctrl retry.
var errNewLeader = api.Errorf(http.StatusMisdirectedRequest,
	"the leader was just elected and not every node has reported yet: retry in a few seconds")
