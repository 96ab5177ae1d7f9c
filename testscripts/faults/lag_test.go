package faults

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// TestFaultsLaggingStandby checks that nothing makes commits depend on a standby that streams, but is far behind.
func TestFaultsLaggingStandby(t *testing.T) {
	c := formed(t, threeNodes, Relaxed)
	primary := c.Primary()
	slow, fast := c.Others(primary)[0], c.Others(primary)[1]
	fallBehind := func(megabytes int) {
		c.AwaitConverged()
		c.SlowReplication(primary, slow)
		c.Exec(primary, "SELECT pg_logical_emit_message(true, 'lag', repeat('x', 1 << 20))::text "+
			"FROM generate_series(1, $1::int)", megabytes)
	}
	checkRejected := func(t *testing.T, args ...string) {
		if r := c.Ctl(args...); r.Code == 0 || !strings.Contains(r.String(), " behind") {
			t.Fatalf("the request must be rejected because of the lag: %s", r)
		}
	}
	checkWaits := func(t *testing.T, plan planner.Plan, kind state.StepKind) {
		waits := func(s planner.Step) bool { return s.Kind == kind && s.WaitingFor == state.StandbyToCatchUp(slow) }
		if !slices.ContainsFunc(plan.Steps, waits) {
			t.Fatalf("no %s step waits for node %s: %+v", kind, slow, plan.Steps)
		}
	}

	fallBehind(12) // too little to be noticed by its size
	c.Part("the survival table shows that commits would wait", func(*testing.T) {
		c.awaitStatusText(`(?m)^  node ` + fast + ` +not needed +wait for a lagging standby +none`)
		c.awaitStatusText(`(?m)^  node ` + primary + ` +automatic +wait for a lagging standby +none`)
		c.awaitStatusText(`node ` + slow + `: it is .* behind the acknowledged commits.* -> check its disk, and the network`)
	})
	c.Part("a switchover to it is rejected", func(t *testing.T) {
		checkRejected(t, "switchover", "--auto-approve", "--to", slow)
	})
	c.Part("the other standby stays in the sync set", func(t *testing.T) {
		defer c.UseSpec(c.base)
		smaller := c.base
		smaller.Node = map[string]string{fast: "    priority = 0\n"}
		c.UseSpec(smaller)
		checkWaits(t, c.Plan(""), state.StepSync)
	})
	c.Repair()
	c.Part("replication stop is rejected right after a burst", func(t *testing.T) {
		fallBehind(30)
		defer c.Repair()
		checkRejected(t, "replication", "stop", fast)
	})
	for command, kind := range map[string]state.StepKind{"restart": state.StepRestart, "reinit": state.StepClone} {
		c.Part(command+" waits until it has caught up", func(t *testing.T) {
			fallBehind(30)
			c.Barrier()
			before := c.Postmaster(fast)
			c.CtlOK(command, fast, "--auto-approve", "--detach")
			c.Barrier()
			c.Await("the leader has a plan", func(status.Status) error {
				plan, err := c.CurrentPlan()
				if err == nil {
					checkWaits(t, plan, kind)
				}
				return err
			})
			c.Repair()
			c.AwaitConverged()
			if c.Postmaster(fast) == before {
				t.Errorf("node %s still has the same server", fast)
			}
		})
	}
}
