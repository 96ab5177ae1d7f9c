package round_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// view is a round.View with fixed results.
type view struct {
	nodes map[string]state.NodeView
	ready bool
}

func (v view) Observed() state.Observed { return state.Observed{Nodes: v.nodes} }
func (v view) ReadyToDecide() bool      { return v.ready }

// There are no leases between the servers of a cluster that is being adopted.
func TestAdoptedPrimaryWaitsForReportsOfOtherNodes(t *testing.T) {
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{{Name: "a"}, {Name: "b"}}
	c.Bootstrap = &spec.Bootstrap{Existing: &spec.Existing{SystemIdentifier: "7"}}
	rec := &state.Record{Spec: c, Assignments: map[string]state.Assignment{"a": {Duty: state.Primary{}.Duty()}}}

	running := state.NodeView{Reported: true, Reachable: true}
	running.Report.Server.State = pg.ServerRunning
	promoted := running
	promoted.Report.Data = pg.DataDirectory{State: pg.DirCluster, SystemID: 7}
	standby := promoted
	standby.Report.Data.Standby = true
	type nodes = map[string]state.NodeView
	for _, rule := range []struct {
		name       string
		view       view
		isAssigned bool
		want       round.Pause
	}{
		{"a stopped primary waits for a node that may have been promoted", view{}, true, round.Pause{Paused: true}},
		{"a running ramd continues with its running primary", view{nodes{"a": running}, false}, true, round.Pause{}},
		{"a starting ramd waits for the reports", view{nodes{"a": running}, false}, false, round.Pause{Paused: true}},
		{"a starting ramd continues after the reports", view{nodes{"b": standby}, true}, false, round.Pause{}},
		{
			"another primary stops the adoption",
			view{nodes{"a": running, "b": promoted}, true},
			true,
			round.Pause{Paused: true, OtherPrimary: true},
		},
	} {
		if got := round.PauseFor(rec, "a", rule.isAssigned, rule.view); got != rule.want {
			t.Errorf("%s: got %+v, want %+v", rule.name, got, rule.want)
		}
	}
}
