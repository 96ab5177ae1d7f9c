package status_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec"
)

func TestStatusNamesAPoolerThatIsFull(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	pooler := spec.NewPooler()
	w.Record.Spec.Pooler = &pooler
	for node, clients := range map[string]int{"a": pooler.MaxClientConn - 1, "b": pooler.MaxClientConn} {
		v := obs.Nodes[node]
		v.Report.Pooler = &state.PoolerReport{Clients: clients}
		obs.Nodes[node] = v
	}
	got := strings.Join(status.Of(w.Record, obs, reconcile.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "\n")
	if strings.Count(got, "is full") != 1 || !strings.Contains(got, "the pooler of node b is full") {
		t.Errorf("the warnings are:\n%s", got)
	}
}
