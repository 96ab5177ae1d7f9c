package health_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestEndpointNeedsExactlyOneHolder(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Nodes, c.Endpoint = []spec.Node{spec.NewNode("a", 1), spec.NewNode("b", 2)}, &spec.Endpoint{Address: "10.0.0.10"}
	rec := &state.Record{Spec: c, Term: 2, Endpoint: state.EndpointHolder{Node: "a", Term: 2}}
	type report = state.EndpointReport
	for want, reports := range map[string][2]report{
		"":                              {{Term: 2, HasAddress: true, Command: state.CommandSucceeded, WritableTerm: 2}, {}},
		"no writable session: refused":  {{Term: 2, HasAddress: true, SessionError: "refused"}, {}},
		"reached the new primary yet":   {{Term: 2, HasAddress: true, WritableTerm: 1}, {}},
		"nodes a, b all have":           {{Term: 2, HasAddress: true}, {HasAddress: true}},
		"does not hold it: the move":    {{}, {Term: 1, HasAddress: true}},
		"does not hold it: no subnet":   {{Problem: "no subnet"}, {}},
		"hardware address 02:00":        {{Term: 2, HasAddress: true, Duplicate: "02:00"}, {}},
		"its command fails on node a":   {{Term: 2, HasAddress: true, Command: state.CommandFailing}, {}},
		"its command has not finished ": {{Term: 2, HasAddress: true, Command: state.CommandRunning}, {}},
	} {
		obs := state.Observed{Nodes: map[string]state.NodeView{
			"a": {Reachable: true, Report: state.Report{NetworkFacts: state.NetworkFacts{Endpoint: &reports[0]}}},
			"b": {Reachable: true, Report: state.Report{NetworkFacts: state.NetworkFacts{Endpoint: &reports[1]}}},
		}}
		if got := health.Of(rec, obs, planner.Plan{}, true).Select("endpoint_unavailable").Reasons().String(); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("the problems are %q, want %q", got, want)
		}
	}
}
