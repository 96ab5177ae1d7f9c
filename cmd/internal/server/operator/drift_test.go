package operator

import (
	"context"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestDriftNamesWhatWasNotCompared(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, withMarkers)
	rec, declared := *w.Record, *w.Record.Spec
	declared.Roles, rec.Spec = []spec.Role{{Name: "app"}}, &declared
	fsm := statestore.NewFSM()
	fsm.Set(&rec)
	for _, c := range []struct {
		rule  string
		node  string
		edit  func(*state.NodeView)
		found state.ObjectDrift
		err   error
		want  []string
	}{
		{rule: "everything was compared"},
		{
			rule: "a database is unreadable", found: state.ObjectDrift{NotCompared: []string{"database.orders: timeout"}},
			want: []string{"database.orders: timeout"},
		},
		{
			rule: "the primary has stopped since its report", err: errors.New("the database system is shutting down"),
			want: []string{"roles and databases on node a: the database system is shutting down"},
		},
		{
			rule: "the primary is starting", node: "a", edit: func(v *state.NodeView) { v.Report.Server.State = pg.ServerStarting },
			want: []string{
				"the configuration of node a: PostgreSQL does not accept connections", "roles and databases: no primary is running",
			},
		},
		{
			rule: "an observation predates the request", node: "b", edit: func(v *state.NodeView) { v.Barrier.Number = 1 },
			want: []string{"the configuration of node b: its ramd has not observed the host in time"},
		},
		{
			rule: "a standby is unreachable", node: "b", edit: func(v *state.NodeView) { v.Reachable = false },
			want: []string{"the configuration of node b: its ramd is unreachable"},
		},
	} {
		obs := w.Observed()
		if view, edited := obs.Nodes[c.node]; edited {
			c.edit(&view)
			obs.Nodes[c.node] = view
		}
		cfg := Config{Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{obs}}
		cfg.Calls.FindDrift = func(context.Context, string, state.DriftQuery) (state.ObjectDrift, error) { return c.found, c.err }
		got, err := New(cfg).Status.Drift(t.Context())
		if diff := cmp.Diff(c.want, got.NotCompared); diff != "" || err != nil {
			t.Errorf("%s: %v (-want +got):\n%s", c.rule, err, diff)
		}
	}
}
