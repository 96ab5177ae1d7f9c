package health_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

func TestStatusNamesEachSlowLoadBalancerOnce(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	for node, slow := range map[string]map[string]time.Duration{
		"a": {"10.0.0.5": 2 * time.Second},
		"b": {"10.0.0.5": 3 * time.Second},
		"c": {"10.0.0.6": 3 * time.Second},
	} {
		v := obs.Nodes[node]
		v.Report.SlowBalancers, v.Reachable = slow, node != "c"
		obs.Nodes[node] = v
	}
	got := strings.Join(status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "\n")
	if strings.Count(got, "load balancer") != 1 || !strings.Contains(got, "10.0.0.5 checks only every 3s") {
		t.Errorf("the warnings are:\n%s", got)
	}
}
