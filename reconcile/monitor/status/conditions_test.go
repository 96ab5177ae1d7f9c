package status_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestCausesShowALostHostOnce(t *testing.T) {
	const refused = "connect: connection refused"
	const listens = ": check that the node is running, and listens on the host and ports in the spec"
	const firewalls = ": check the firewalls, and host and ports in the spec"
	w := reconciletest.ConvergedWorld(t, "a b c")
	host := w.Record.Members["b"].Host
	for _, test := range []struct {
		name, seen string
		silence    time.Duration
		// failures has the error of all connections from a node to node b.
		failures map[string]string
		want     []string
	}{
		{"a missed report", "", 2 * time.Second, map[string]string{"a": refused, "c": refused}, []string{
			"node b: node a cannot connect to its Raft port: " + refused + listens,
		}},
		{"an outdated report", "", 4 * time.Second, map[string]string{"a": "timeout", "c": "timeout"}, []string{
			"node b: its last report is 4s old: see ramctrl logs --node b",
		}},
		{"a stopped ramd", "b silent", time.Minute, map[string]string{"a": refused}, []string{
			"node b: its ramd does not respond: start ramd on host " + host + ", which refuses connections to port 8080",
		}},
		{"a host that does not respond to all nodes", "b silent", time.Minute, map[string]string{"a": refused, "c": "timeout"}, []string{
			"node b: its ramd does not respond: check that host " + host +
				" and its ramd are running, and that no firewall blocks port 8080 or 7400",
		}},
		{"a node that reports, and accepts another node", "", 0, map[string]string{"a": refused}, []string{
			"node b: node a cannot connect to its Raft port: " + refused + firewalls,
			"node b: node a cannot connect to its API port: " + refused + firewalls,
			"node b: node a cannot connect to its PostgreSQL port: " + refused + firewalls,
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			obs := reconciletest.Observe(t, w, test.seen)
			b := obs.Nodes["b"]
			b.SinceReport = test.silence
			obs.Nodes["b"] = b
			for from, failure := range test.failures {
				view := obs.Nodes[from]
				view.Report.Links = append([]state.LinkResult(nil), view.Report.Links...)
				for i, l := range view.Report.Links {
					if l.To == "b" {
						view.Report.Links[i].Error = failure
					}
				}
				obs.Nodes[from] = view
			}
			s := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true})
			if diff := cmp.Diff(test.want, s.Causes().Errors().Texts()); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestCausesHaveARunOnlyIfItIsTheOnlyErrorOrHasStalled(t *testing.T) {
	lost := state.Condition{Code: state.NodeUnreachable, Node: "b", Severity: state.Failure}
	run := state.Condition{Code: "run_in_progress", Severity: state.Failure}
	stalled := run
	stalled.Since = time.Unix(1, 0)
	for _, test := range []struct{ all, want health.List }{
		{health.List{run}, health.List{run}},
		{health.List{lost, run}, health.List{lost}},
		{health.List{lost, stalled}, health.List{lost, stalled}},
	} {
		if diff := cmp.Diff(test.want, status.Status{Conditions: test.all}.Causes()); diff != "" {
			t.Error(diff)
		}
	}
}
