package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// losingLeader stops receiving the reports of node b when lost is set.
type losingLeader struct {
	fixedLeader
	lost *atomic.Bool
}

func (l losingLeader) Observed() state.Observed {
	obs, b := l.obs, l.obs.Nodes["b"]
	obs.Nodes, b.Reachable = maps.Clone(obs.Nodes), !l.lost.Load()
	obs.Nodes["b"] = b
	return obs
}

func TestPlanAwaitsTheChecksOfEveryNodeThatReports(t *testing.T) {
	refused := errors.New("connection refused")
	for _, test := range []struct {
		rule string
		// fault is the result of each call to node b. since is the time since the plan was requested.
		fault             func(ctx context.Context, since time.Duration, lost *atomic.Bool) error
		moves             bool
		rejected, warning string
	}{
		{rule: "a failed call is repeated", fault: func(_ context.Context, since time.Duration, _ *atomic.Bool) error {
			if since < 15*time.Second {
				return refused
			}
			return nil
		}},
		{
			rule: "a call that keeps failing rejects the spec", rejected: "connection refused",
			fault: func(context.Context, time.Duration, *atomic.Bool) error { return refused },
		},
		{
			rule: "a call that hangs rejects the spec", rejected: " within ",
			fault: func(ctx context.Context, _ time.Duration, _ *atomic.Bool) error { <-ctx.Done(); return ctx.Err() },
		},
		{
			rule: "a lost node does not prevent a change", warning: "its ramd does not respond",
			fault: func(_ context.Context, _ time.Duration, lost *atomic.Bool) error { lost.Store(true); return refused },
		},
		{
			rule: "a node that the spec moves does not prevent it", moves: true, warning: "at its present address",
			fault: func(context.Context, time.Duration, *atomic.Bool) error { return refused },
		},
	} {
		for _, failing := range []string{"host check", "dry run"} {
			cfg := settled(t, func(*state.Record) {})
			t.Run(failing+"/"+test.rule, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					begin, leader := time.Now(), losingLeader{fixedLeader{cfg.Leader.Observed()}, new(atomic.Bool)}
					call := func(ctx context.Context, kind, node string) error {
						if kind != failing || node != "b" {
							return nil
						}
						return test.fault(ctx, time.Since(begin), leader.lost)
					}
					cfg.Leader = leader
					cfg.Calls.CheckHost = func(ctx context.Context, node string, _ *spec.Cluster) (state.HostCheck, error) {
						return state.HostCheck{}, call(ctx, "host check", node)
					}
					cfg.Calls.TryStart = func(ctx context.Context, node string, _ state.Assignment) (string, error) {
						return "", call(ctx, "dry run", node)
					}
					want := *cfg.Store.Record().Spec
					want.Postgres.Parameters = map[string]string{"shared_preload_libraries": "auto_explain"}
					if want.Nodes = append([]spec.Node(nil), want.Nodes...); test.moves {
						want.Nodes[1].Ports.API++
					}
					plan := New(cfg).Planner.PlanOnHosts(t.Context(), &want, false)
					if plan.Rejected() != (test.rejected != "") || !strings.Contains(fmt.Sprint(plan.Blocked), test.rejected) {
						t.Errorf("blocked by %+v, want the rejection %q", plan.Blocked, test.rejected)
					}
					if !strings.Contains(fmt.Sprint(plan.Warnings), test.warning) {
						t.Errorf("the warnings are %q, want %q", plan.Warnings, test.warning)
					}
				})
			})
		}
	}
}
