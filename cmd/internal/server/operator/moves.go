package operator

import (
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/operation/move"
	"github.com/ramhq/ram/reconcile/state"
)

// MoveService shows and controls the databases that are moved in from an origin.
type MoveService struct {
	store      statestore.Store
	leader     Observer
	operations *OperationService
}

// Moves implements api.MoveService.
func (s *MoveService) Moves(context.Context) ([]api.MoveStatus, error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	moves := []api.MoveStatus{}
	for _, m := range rec.Moves {
		moves = append(moves, moveStatus(rec, obs, m))
	}
	return moves, nil
}

func moveStatus(rec *state.Record, obs state.Observed, m state.Move) api.MoveStatus {
	report, reported := obs.MoveReportOf(rec, m)
	status := api.MoveStatus{
		Database: m.Database, Origin: fmt.Sprintf("%s:%d/%s", m.Origin.Host, m.Origin.PortOrDefault(), m.Origin.Database),
		Stage: m.Stage, Serving: m.Serving, Reverse: m.Origin.Reverses(), Serial: m.Serial, Comparison: m.Comparison,
		Reported: reported, Problem: report.Problem, Activity: report.Activity, Done: report.Done, Total: report.Total,
		Lag: report.Lag, RetainedWAL: report.RetainedWAL, WALLimit: m.Origin.WALLimit(), SchemaChanges: report.SchemaChanges,
	}
	if m.Stage.Stopped() {
		status.Stopped = move.NotFollowing(m)
	}
	if op := move.CutoverOf(rec, m); op != nil {
		status.Operation = op.ID
	}
	return status
}

// CompareMove implements api.MoveService.
func (s *MoveService) CompareMove(ctx context.Context, r api.MoveRequest) (api.MoveStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) { return move.Compare(rec, r.Database) })
}

// RestartMove implements api.MoveService.
func (s *MoveService) RestartMove(ctx context.Context, r api.MoveRequest) (api.MoveStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) {
		return move.Restart(rec, r.Database, requestedBy(ctx, r.By))
	})
}

// CutOver implements api.MoveService. Like a switchover on request, it does not wait for a maintenance window.
func (s *MoveService) CutOver(ctx context.Context, r api.MoveRequest) (api.MoveStatus, error) {
	return s.change(ctx, r, func(rec *state.Record) (state.StateChange, error) {
		change, err := move.Start(rec, move.Params{
			Database: r.Database, To: r.To, SkipComparison: r.SkipComparison, AcceptSchema: r.AcceptSchema,
		})
		if err == nil {
			change.Operation.Immediate = true
		}
		return change, err
	})
}

// moveAttempts is how often a request is decided. The move may enter its next stage between a decision and its commit.
const moveAttempts = 3

// change commits the change that decide returns, unless the request is a dry run.
func (s *MoveService) change(
	ctx context.Context, r api.MoveRequest, decide func(*state.Record) (state.StateChange, error),
) (api.MoveStatus, error) {
	if !s.leader.ReadyToDecide() {
		return api.MoveStatus{}, errNewLeader
	}
	for attempt := 1; ; attempt++ {
		rec := s.store.Record()
		change, err := decide(rec)
		if err != nil {
			return api.MoveStatus{}, conflict(err)
		}
		if !r.DryRun {
			rec, err = s.operations.operate(ctx, r.By, change)
		}
		if errors.Is(err, state.ErrStale) && attempt < moveAttempts {
			continue
		}
		if err != nil {
			return api.MoveStatus{}, err
		}
		m, _ := rec.MoveOf(r.Database)
		return moveStatus(rec, s.leader.Observed(), m), nil
	}
}
