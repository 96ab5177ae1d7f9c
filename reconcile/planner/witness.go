package planner

import (
	"fmt"
	"strconv"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// witnessPlanner plans the WAL stores of witnesses.
type witnessPlanner struct {
	*cluster
	out *builder
}

func (d *witnessPlanner) planWitnesses() {
	for _, n := range d.nodes {
		switch {
		case n.IsWALWitness():
			d.planReceive(n)
		case !n.HasData():
			d.planDiscard(n.Name)
		}
	}
}

// planReceive plans to connect a WAL witness to the primary.
func (d *witnessPlanner) planReceive(n spec.Node) {
	view := d.obs.Nodes[n.Name]
	current := d.rec.Assignments[n.Name]
	primary := d.primary.Name
	s := Step{
		ID: state.StepFollow.ID(n.Name), Kind: state.StepFollow, Node: n.Name,
		Summary: fmt.Sprintf("witness %s receives WAL from node %s", n.Name, primary),
		Reason:  "it has wal = true",
		After:   d.out.planned(state.StepJoin.ID(n.Name), state.StepInit.ID(primary)),
	}
	switch target, known := d.witnessAssignment(n); {
	case len(s.After) > 0:
	case !view.Reachable:
		s.WaitingFor = ramdToRespond(n.Name)
	case known && !current.Equal(target):
		target.Serial = d.nextSerial(n.Name)
		s.change = &state.StateChange{Assignments: []state.Assignment{target}}
	case d.witnessConfirms(n.Name) && view.Report.HasFinished(current):
		// It streams under its assignment, so nothing is left to do.
		return
	case !known:
		s.WaitingFor = fmt.Sprintf("node %s to accept writes and to have a slot for node %s", primary, n.Name)
	case view.WALStoreState() == state.StoreFailed:
		d.out.block(state.CodeActionFailed, n.Name, "node %s: %s", n.Name, view.Report.WALStore.Problem)
	}
	d.out.addStep(s)
	d.out.blockOnProblem(n.Name)
}

// witnessAssignment returns the assignment of a WAL witness. It is known once the primary can serve the witness. That
// requires a current report of the primary's port and timeline, and the role and slot that a clone would need too.
func (d *witnessPlanner) witnessAssignment(n spec.Node) (_ state.Assignment, known bool) {
	view := d.obs.Nodes[d.primary.Name]
	primary := d.rec.Assignments[d.primary.Name]
	server := view.Report.Server
	port, err := strconv.Atoi(server.Settings[pgconf.PortSetting]) // the assigned port may await a restart
	primary.Server.Port = port
	current := view.Freshness(primary) == state.Current && !d.rec.PredatesRestore(view.Report.Data)
	serverKnown := err == nil && current && server.Timeline != 0
	known = serverKnown && d.readyToClone(n.Name)
	return d.rec.ReceiveFrom(n.Name, primary, server.Timeline, n.MaxStoredWAL()), known
}

// planDiscard plans to delete the WAL of a witness that no longer has wal = true, once no commit depends on that WAL.
func (d *witnessPlanner) planDiscard(name string) {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	discarding := current.Duty.Kind == state.DutyDiscard && view.Reachable && !view.Report.HasFinished(current)
	if !current.HasWALStore() && !discarding {
		return
	}
	s := Step{
		ID: state.StepConfigure.ID(name), Kind: state.StepConfigure, Node: name,
		Summary: fmt.Sprintf("delete the WAL on witness %s", name), Reason: "it no longer has wal = true",
	}
	switch {
	case discarding:
		d.out.blockOnProblem(name)
	case d.inSyncSet(name):
		// It may have the only second copy of a commit (S2).
		s.WaitingFor = outOfSyncNames(name)
	default:
		current.Serial++
		current.Duty = state.Duty{Kind: state.DutyDiscard}
		s.change = &state.StateChange{Assignments: []state.Assignment{current}}
	}
	d.out.addStep(s)
}
