package leader_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

func TestABarrierAcceptsOnlyObservationsThatBeganAfterIt(t *testing.T) {
	for _, rule := range []struct {
		name   string
		modify func(*state.Report)
		want   state.Freshness
	}{
		{"the new epoch", func(*state.Report) {}, state.Current},
		{"the epoch of a concurrent barrier", func(r *state.Report) { r.Epoch.Number++ }, state.Current},
		{"an earlier epoch", func(r *state.Report) { r.Epoch.Number-- }, state.Stale},
		{"the epoch of another leader", func(r *state.Report) { r.Epoch.Leadership = "other" }, state.Stale},
		{"an earlier assignment", func(r *state.Report) { r.Serial, r.PendingSerial = r.Serial-1, r.Serial }, state.Stale},
		{"another incarnation", func(r *state.Report) { r.Incarnation = "2" }, state.Unknown},
	} {
		t.Run(rule.name, func(t *testing.T) {
			lead(t, func(c *cluster) {
				a, b := emptyNode("a"), emptyNode("b")
				c.report(a)
				c.report(b)
				assigned := c.store.Record().Assignments["a"]
				a.Serial = assigned.Serial
				c.report(a)

				result := make(chan state.Observed, 1)
				go func() { result <- c.leader.Barrier(c.Context()) }()
				time.Sleep(time.Second)
				if got := c.leader.Observed().Nodes["a"].Freshness(assigned); got != state.Current {
					c.Errorf("outside the barrier, the observation is %s", got)
				}
				a.Epoch, b.Epoch = c.leader.Epoch(), c.leader.Epoch()
				rule.modify(&a)
				c.report(a)
				c.report(b)
				time.Sleep(time.Second)
				synctest.Wait()
				if passed := len(result) > 0; passed != (rule.want == state.Current) {
					c.Errorf("the barrier has returned: %t", passed)
				}
				if got := (<-result).Nodes["a"].Freshness(assigned); got != rule.want {
					c.Errorf("the observation is %s, want %s", got, rule.want)
				}
			})
		})
	}
}
