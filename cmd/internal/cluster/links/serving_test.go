package links

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestEachPostmasterIsProvenToServe(t *testing.T) {
	rec := reconciletest.ConvergedWorld(t, "a b c").Record
	for _, c := range []struct {
		rule    string
		clients error
		// peers has the error of each peer that responds.
		peers map[string]string
		want  *state.Unproven
	}{
		{"one peer suffices", nil, map[string]string{"a": "timeout", "c": ""}, nil},
		{"it rejects the peers that respond", nil, map[string]string{"a": "no"}, &state.Unproven{Error: "node a cannot connect to it: no"}},
		{"it rejects clients", errors.New("full"), map[string]string{"a": ""}, &state.Unproven{Error: "full"}},
		{"lost peers are not its fault", nil, nil, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := NewProver(ProverConfig{
				Node: "b", Record: func() *state.Record { return rec }, OnChange: func() {},
				CheckClients: func(context.Context) error { return c.clients },
				CheckOn: func(_ context.Context, node string, wanted []state.Link) ([]state.LinkResult, error) {
					failure, responds := c.peers[node]
					if !responds {
						return nil, errors.New("connection refused")
					}
					return []state.LinkResult{{Link: wanted[0], Error: failure}}, nil
				},
			})
			go p.Run(t.Context())
			for pid := 1; pid <= 2; pid++ {
				r := state.Report{Server: pg.Server{State: pg.ServerRunning, PID: pid}}
				if p.AddToReport(&r); r.Unproven == nil || r.Unproven.Error != "" {
					t.Errorf("%s: postmaster %d begins as %+v", c.rule, pid, r.Unproven)
				}
				time.Sleep(time.Minute)
				p.AddToReport(&r)
				if diff := cmp.Diff(c.want, r.Unproven); diff != "" {
					t.Errorf("%s: %s", c.rule, diff)
				}
			}
		})
	}
}
