package ctltest

import (
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Spec returns the spec of a cluster with two data nodes and a witness.
func Spec() *spec.Cluster {
	c := spec.NewCluster("demo")
	c.Postgres.Version = 15
	for i, name := range []string{"a", "b", "w"} {
		n := spec.NewNode(name, i+1)
		n.Host = "10.0.0.1" + string(rune('1'+i))
		c.Nodes = append(c.Nodes, n)
	}
	c.Nodes[2].Witness = true
	c.SetDefaultSyncStandbys()
	return c
}

// Run7 returns run 7, which has one step on node b, with the given states of the run and the step.
func Run7(current state.RunState, step state.StepState) api.RunResponse {
	return api.RunResponse{
		Run: state.Run{ID: 7, Trigger: state.TriggerApply, Revision: 4, State: current, Steps: []state.RunStep{
			{ID: "configure/b", Kind: state.StepConfigure, Node: "b", Summary: "write and load the configuration of b", State: step},
		}},
		Elapsed:     1500 * time.Millisecond,
		StepElapsed: []time.Duration{1200 * time.Millisecond},
	}
}

// Status returns the status of a healthy cluster with two data nodes and a witness.
func Status() status.Status {
	return status.Status{
		Cluster: "demo", Revision: 3, Converged: true,
		Raft:    status.RaftStatus{Leader: "b", Voters: []string{"a", "b", "w"}, HasQuorum: true},
		Primary: "a", Term: 2, Timeline: 2,
		Nodes: []status.NodeStatus{
			{
				Name: "a", Role: state.RolePrimary, State: status.NodeRunning, Host: "10.0.0.11", Port: 5432,
				Timeline: 2, LSN: "0/5000060", Healthy: true, LastSeen: 40,
			},
			{
				Name: "b", Role: state.RoleStandby, State: status.NodeRunning, Host: "10.0.0.12", Port: 5432,
				Timeline: 2, LSN: "0/5000000", LagBytes: 96, Sync: "quorum", Healthy: true, LastSeen: 52,
			},
		},
	}
}

// Operation7 returns operation 7, which has one phase and one step. If outcome is empty, the operation is in progress.
func Operation7(outcome state.Outcome) api.OperationResponse {
	phase := state.Phase{Name: "work", Summary: "working", Locks: state.Locks{Exclusive: state.LockPrimary}, Cancel: true}
	r := api.OperationResponse{Elapsed: 1500 * time.Millisecond, Progress: Run7("", state.StepRunning), Operation: state.Operation{
		ID: 7, Kind: "restore", Summary: "do the work", By: "ann", Phase: phase, Outcome: outcome,
		History: []state.PhaseEntry{{Name: phase.Name, Summary: phase.Summary}},
	}}
	if outcome != "" {
		r.Progress, r.Operation.Message = Run7("", state.StepDone), "the work has ended"
	}
	return r
}
