package operator

import (
	"testing"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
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
