package agent_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
)

func TestAPrimaryHangsOnlyIfNewSessionsCannotCommitEither(t *testing.T) {
	commits := func(context.Context) error { return nil }
	isRejected := func(context.Context) error { return agent.ErrRejected }
	hangs := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	type attempts = []func(context.Context) error
	for _, rule := range []struct {
		name string
		// attempts are the results of the calls of Probe. The last one is repeated.
		attempts  attempts
		wantHang  bool
		wantCalls int // until the first probe has ended
	}{
		{"one backend is suspended", attempts{hangs, commits}, false, 2},
		{"its replacement is suspended too", attempts{hangs, hangs, commits}, false, 3},
		{"the server rejects the probe", attempts{isRejected}, false, 1},
		{"the server hangs", attempts{hangs}, true, 3},
		{"waiting clients have used up its connections", attempts{hangs, isRejected, isRejected, hangs}, true, 3},
	} {
		t.Run(rule.name, func(t *testing.T) {
			assigned := primary(1)
			assigned.Grant.StartPermit = 1
			h, l := newHost(), &leader{reply: agent.Instructions{Assignment: assigned}}
			h.state.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 1}
			var calls, callsOfFirstProbe atomic.Int64
			h.probe = func(ctx context.Context) error {
				n := int(calls.Add(1))
				if n == 1 {
					defer func() { callsOfFirstProbe.Store(calls.Load()) }()
				}
				return rule.attempts[min(n, len(rule.attempts))-1](ctx)
			}
			run(t, h, l, func(a *agent.Agent) {
				var longest time.Duration
				for range 300 {
					wait(100 * time.Millisecond)
					longest = max(longest, a.CurrentReport().UnresponsiveFor)
				}
				if got := longest >= timeouts().Lease; got != rule.wantHang {
					t.Errorf("the server was unresponsive for %s; want a hang: %t", longest, rule.wantHang)
				}
				if got := int(callsOfFirstProbe.Load()); got != rule.wantCalls {
					t.Errorf("the first probe made %d attempts, want %d", got, rule.wantCalls)
				}
			})
		})
	}
}
