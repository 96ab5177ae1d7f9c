package operator

import (
	"context"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// heldCommit is a source whose head commit awaits approval.
type heldCommit struct {
	GitSource
	head *spec.Cluster
}

func (h heldCommit) Head() *spec.Cluster { return h.head }

func (heldCommit) Status(*state.Record, planner.Plan) *gitsync.Status {
	return &gitsync.Status{State: gitsync.AwaitingApproval, Effects: []string{"destroys database orders, if it exists"}}
}

func TestOnlyAnApproverSeesTheSQLOfACommit(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, head := *w.Record, *w.Record.Spec
	head.Databases = []spec.Database{{Name: "orders", Ensure: spec.Absent}}
	rec.Source.HeadDigest = head.Digest()
	fsm := statestore.NewFSM()
	fsm.Set(&rec)
	drop := state.ObjectChange{Path: "database.orders", SQL: `DROP DATABASE "orders"`, Details: []string{"size 7 MB"}}
	server := serve(t, Config{
		Store: statestore.Store{FSM: fsm}, Leader: fixedLeader{w.Observed()}, GitSource: heldCommit{head: &head},
		Calls: Calls{CheckHost: func(_ context.Context, node string, _ *spec.Cluster) (check state.HostCheck, err error) {
			if node == rec.Primary {
				check.Objects = &state.ObjectReport{Changes: []state.ObjectChange{drop}}
			}
			return check, nil
		}},
	})
	for role, want := range map[string]bool{"admin": true, "operator": false, "viewer": false} {
		client, err := api.NewClient(api.ClientConfig{Addrs: []string{server.URL}, Token: role})
		if err != nil {
			t.Fatal(err)
		}
		source, err := api.SourceRoute.Call(t.Context(), client)
		if err != nil {
			t.Fatal(err)
		}
		out := render.Source(source, render.Style{})
		has := func(text string) bool { return strings.Contains(out, text) }
		if has(drop.SQL) != want || has(drop.Details[0]) != want || !has("1 to destroy") || has("--allow-destroy") {
			t.Errorf("%s:\n%s", role, out)
		}
	}
}
