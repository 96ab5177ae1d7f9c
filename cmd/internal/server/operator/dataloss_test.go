package operator

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// These requests lose data only in some states of the cluster. There is no Raft group, so a request that is wrongly
// permitted panics.
func TestOnlyAnAdminAcceptsALossOfData(t *testing.T) {
	promoteB := func(obs state.Observed) {
		b := obs.Nodes["b"]
		b.Report.Server.Recovery = false
		b.Report.ManualPromotion = &pg.DivergedWAL{}
		obs.Nodes["b"] = b
	}
	lose := func(node string) func(state.Observed) {
		return func(obs state.Observed) {
			view := obs.Nodes[node]
			view.Reachable = false
			obs.Nodes[node] = view
		}
	}
	reinitB := func(ctx context.Context, s Services) error {
		_, err := s.Runs.StartNodeAction(ctx, state.TriggerReinit, api.NodesRequest{Nodes: []string{"b"}})
		return err
	}
	for _, c := range []struct {
		want    string
		record  func(*state.Record)
		observe func(state.Observed)
		request func(context.Context, Services) error
	}{
		{want: "commits from a manual promotion", observe: promoteB, request: reinitB},
		{want: "while its data cannot be examined", observe: lose("b"), request: reinitB},
		{want: "while no primary is running", observe: lose("a"), request: reinitB},
		{
			want: "continuing with node b", observe: promoteB,
			record: func(rec *state.Record) { rec.Pause = &state.Pause{By: "ann"} },
			request: func(ctx context.Context, s Services) error {
				return s.Pause.Resume(ctx, api.ResumeRequest{Primary: "b"})
			},
		},
		{
			want:   "changing a failover that may lose data",
			record: func(rec *state.Record) { rec.Failover = &state.Failover{OldPrimary: "a", AcceptLoss: true} },
			request: func(ctx context.Context, s Services) error {
				_, err := s.Failover.Failover(ctx, state.KindFailover, api.FailoverRequest{To: "c"})
				return err
			},
		},
		{
			want: "the writes of a running primary",
			record: func(rec *state.Record) {
				reconciletest.AllowDegraded(rec)
				reconciletest.WithoutSyncQuorum(rec)
			},
			request: func(ctx context.Context, s Services) error {
				_, err := s.Failover.Failover(ctx, state.KindFailover, api.FailoverRequest{To: "c"})
				return err
			},
		},
		{
			want: "canceling",
			record: func(rec *state.Record) {
				rec.Operations = []state.Operation{{ID: 7, Kind: state.OperationKind(state.JobKeep)}}
			},
			request: func(ctx context.Context, s Services) error {
				_, err := s.Operations.CancelOperation(ctx, api.CancelOperationRequest{ID: 7})
				return err
			},
		},
	} {
		cfg := settled(t, func(rec *state.Record) {
			if c.record != nil {
				c.record(rec)
			}
		})
		if c.observe != nil {
			c.observe(cfg.Leader.Observed())
		}
		ctx := api.WithHolder(t.Context(), access.Holder{Token: "oscar", Role: access.Operator})
		err := c.request(ctx, New(cfg))
		if api.HTTPStatus(err) != http.StatusForbidden || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want status 403 for %q", err, c.want)
		}
	}
}
