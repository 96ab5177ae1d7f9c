package restore

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Request is an operator's request for a restore.
type Request struct {
	Source state.RestoreSource
	// Node becomes the primary. An empty name stands for the present primary.
	Node string
	// StopWrites stops the primary before anything is staged.
	StopWrites bool
	By         string
}

// Start returns the change that starts a restore. It supersedes a committed restore, which may never finish.
//
// Start returns an error if its locks are not available, another restore can still be canceled, the cluster has no
// data, a standby still has the old major version, or the node is unreachable or cannot become the primary.
func Start(rec *state.Record, obs state.Observed, r Request) (state.StateChange, error) {
	p := Params{Source: r.Source, Node: cmp.Or(r.Node, rec.Primary)}.withGoal(state.StageFetch)
	if err := cmp.Or(checkCluster(rec), checkNode(rec, p.Node)); err != nil {
		return state.StateChange{}, err
	}
	if !obs.Nodes[p.Node].Reachable {
		return state.StateChange{}, fmt.Errorf("ramd on node %s is unreachable: choose another node with --node", p.Node)
	}
	first := stage
	if _, stopped := StopsWrites(rec); stopped || r.StopWrites {
		// Writes that a superseded restore has stopped do not resume.
		first = stopWrites
	}
	start := operation.Start(Name, first, "restore "+p.describe(), p)
	start.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Warning, Node: p.Node, Message: "restoring " + p.describe(),
		Reason: "requested by " + r.By,
	}
	// No node may still swap in the copy of a superseded restore. The change must not be used if there is an error.
	return state.StateChange{Operation: start, Assignments: failover.WithdrawStaged(rec, nil)}, rec.AdmitUpdate(*start)
}

func (p Params) describe() string {
	return fmt.Sprintf("the cluster on node %s from %s to %s", p.Node, p.Source.Backup, p.Source.Target)
}

func checkCluster(rec *state.Record) error {
	_, another := Uncommitted(rec)
	switch {
	case rec.SystemID == 0:
		return errors.New("the cluster has no data yet: write bootstrap { restore { ... } } in the spec")
	case another:
		return rec.ActiveOperation(Name).Conflict()
	case slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool { return rec.OnOldVersion(n.Name) }):
		return errors.New("a standby still has the old major version: " +
			"run ramctrl upgrade finalize or ramctrl upgrade rollback first")
	}
	return rec.Admit(state.ToChange)
}

// checkNode returns an error if a node cannot become the restored primary. Once a restore has stopped writes, it may be
// in any site, because the active one may have been lost with the only restored data.
func checkNode(rec *state.Record, node string) error {
	t := rec.Topology()
	if _, stopped := StopsWrites(rec); stopped {
		t = t.Under(node)
	}
	switch n, inSpec := rec.Spec.Node(node); {
	case node == "":
		return errors.New("the cluster has no primary: name the node to restore with --node")
	case !inSpec || !t.MayPromote(n):
		return fmt.Errorf("node %q cannot be restored and become the primary: "+
			"name a node of the active site that holds data and has a priority above 0", node)
	case !hasData(rec, node):
		return fmt.Errorf("node %s has no assignment yet: wait until it has joined", node)
	}
	return nil
}

func cancel(in operation.Input, by string) (state.StateChange, error) {
	return discard(in, state.OutcomeCanceled, "canceled by "+by), nil
}

// discard returns the change that ends an uncommitted restore. It needs no report, because no node has changed its
// data. A fenced primary continues in its term, as after a planned restart.
func discard(in operation.Input, outcome state.Outcome, reason string) state.StateChange {
	change := state.StateChange{Operation: in.Finish(outcome, reason+"; the cluster keeps its present data")}
	if a := in.Record.Assignments[in.Record.Primary]; a.Fenced() {
		// Replace the fence with the ordinary task, and request a restart, which permits one start.
		a.Serial++
		a.Task, a.Restart = in.Record.UpgradeTask(), a.Serial
		change.Assignments = []state.Assignment{a}
		change.Operation.Message += ", and its primary starts again"
		if in.Record.PredatesRestore(in.Observed.Nodes[a.Node].Report.Data) {
			change.Operation.Message = reason + "; an earlier restore has invalidated the primary's data, so it cannot " +
				"start: run ramctrl backup restore again"
		}
	}
	return change
}
