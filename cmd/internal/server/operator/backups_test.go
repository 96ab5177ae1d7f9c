package operator

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestWithoutARepositoryTheListOfBackupsIsEmpty(t *testing.T) {
	for _, c := range []*spec.Cluster{nil, spec.NewCluster("demo")} {
		fsm := statestore.NewFSM()
		fsm.Set(&state.Record{Spec: c})
		cfg := Config{Store: statestore.Store{FSM: fsm}}
		if list, err := New(cfg).Backups.Backups(t.Context(), ""); err != nil || list == nil || len(list) > 0 {
			t.Errorf("spec %v: %v, %v", c, list, err)
		}
	}
}

func TestARequestWaitsOnlyForAShortDeletionOfBackups(t *testing.T) {
	for _, c := range []struct {
		holder   state.JobKind
		takes    time.Duration
		admitted bool
	}{{state.JobPrune, time.Second, true}, {state.JobPrune, time.Minute, false}, {state.JobBackup, time.Second, false}} {
		synctest.Test(t, func(t *testing.T) {
			fsm := statestore.NewFSM()
			holder := state.Operation{ID: 1, Kind: state.OperationKind(c.holder)}
			fsm.Set(&state.Record{Operations: []state.Operation{holder}})
			defer time.AfterFunc(c.takes, func() { fsm.Set(&state.Record{}) }).Stop()
			store := statestore.Store{FSM: fsm}
			_, err := AfterPruning(t.Context(), store, 0, func(context.Context, int) (r api.OperationResponse, _ error) {
				if len(store.Record().Operations) > 0 {
					return r, holder.Conflict()
				}
				return r, nil
			})
			if (err == nil) != c.admitted {
				t.Errorf("during a %s of %s: got %v", c.holder, c.takes, err)
			}
		})
	}
}

func TestOnlyAReinitFromABackupWaitsForADeletionOfBackups(t *testing.T) {
	converged := reconciletest.ConvergedWorld(t, "a b c").Record
	for _, source := range []*state.RestoreSource{nil, {}} {
		synctest.Test(t, func(t *testing.T) {
			pruning := *converged
			pruning.Operations = []state.Operation{{ID: 1, Kind: state.OperationKind(state.JobPrune)}}
			fsm := statestore.NewFSM()
			fsm.Set(&pruning)
			// The error shows which of the two states the request has met.
			defer time.AfterFunc(time.Second, func() { fsm.Set(&state.Record{}) }).Stop()
			runs := &RunService{store: statestore.Store{FSM: fsm}}
			_, err := runs.StartNodeAction(t.Context(), state.TriggerReinit, api.NodesRequest{Restore: source})
			waited := api.CodeOf(err) == state.CodeNoSpec
			if waited != (source != nil) {
				t.Errorf("source %v: got %v", source, err)
			}
		})
	}
}
