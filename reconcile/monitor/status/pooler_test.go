package status_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestStatusNamesAPoolerThatIsFull(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	pooler := spec.NewPooler()
	w.Record.Spec.Pooler = &pooler
	for node, clients := range map[string]int{"a": pooler.MaxClientConn - 1, "b": pooler.MaxClientConn} {
		v := obs.Nodes[node]
		v.Report.Pooler = &state.PoolerReport{Clients: clients}
		obs.Nodes[node] = v
	}
	got := strings.Join(status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "\n")
	if strings.Count(got, "is full") != 1 || !strings.Contains(got, "node b: its pooler is full") {
		t.Errorf("the warnings are:\n%s", got)
	}
}

func TestPoolersMissing(t *testing.T) {
	for _, test := range []struct {
		rule     string
		state    status.NodeState
		report   *state.PoolerReport
		missing  bool
		starting bool
	}{
		{"it listens", status.NodeRunning, &state.PoolerReport{Port: 6432}, false, false},
		{"its node has not received the spec yet", status.NodeRunning, nil, true, true},
		{"it still listens on its previous port", status.NodeRunning, &state.PoolerReport{Port: 6000}, true, true},
		{"it failed to listen on its previous port", status.NodeRunning, &state.PoolerReport{Port: 6000, Problem: "port in use"}, true, true},
		{"it still has other settings of the previous spec", status.NodeRunning, &state.PoolerReport{Port: 6432, Revision: 1}, true, true},
		{"it is starting", status.NodeRunning, &state.PoolerReport{Port: 6432, Problem: state.PoolerStarting}, true, true},
		{"it cannot start", status.NodeRunning, &state.PoolerReport{Port: 6432, Problem: "port in use"}, true, false},
		{"its node does not respond", status.NodeUnreachable, nil, false, false},
	} {
		pooler := spec.NewPooler()
		c := &spec.Cluster{Pooler: &pooler, Nodes: []spec.Node{{Name: "a"}, {Name: "w", Witness: true}}}
		s := status.Status{Revision: 2, Nodes: []status.NodeStatus{{Name: "a", State: test.state, Pooler: test.report}, {Name: "w"}}}
		if reasons, starting := s.PoolersMissing(c); len(reasons) > 1 || len(reasons) == 1 != test.missing || starting != test.starting {
			t.Errorf("%s: %q, starting: %v", test.rule, reasons, starting)
		}
	}
}

func TestAnUnreachableNodeHasNoPooler(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	for node, v := range obs.Nodes {
		v.Report.Pooler = &state.PoolerReport{Server: "a", Clients: 5}
		v.Report.ReadPooler = v.Report.Pooler
		v.Reachable = node != "c"
		obs.Nodes[node] = v
	}
	for _, n := range status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes {
		want := n.Name != "c"
		if (n.Pooler != nil) != want || (n.ReadPooler != nil) != want {
			t.Errorf("node %s has the poolers %+v and %+v", n.Name, n.Pooler, n.ReadPooler)
		}
	}
}

func TestAPoolerWithOutdatedSettingsIsACondition(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	for node, result := range map[string]state.PoolsState{"a": state.PoolsCurrent, "b": state.PoolsStale, "c": state.PoolsUnknown} {
		v := obs.Nodes[node]
		v.Report.Pools = &state.PoolsReport{State: result, Reason: "the reason"}
		obs.Nodes[node] = v
	}
	got := strings.Join(status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "\n")
	if strings.Count(got, "the reason") != 1 || !strings.Contains(got, "node b: its pooler has outdated settings") {
		t.Errorf("the warnings are:\n%s", got)
	}
}
