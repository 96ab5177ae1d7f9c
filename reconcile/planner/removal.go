package planner

import (
	"fmt"
	"strconv"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// addressConflict returns a hint for the operator when a member that is being removed still
// uses the address of a new node, or an empty string.
func (d *memberPlanner) addressConflict(n spec.Node) string {
	for _, name := range d.removedNodes() {
		if m := d.rec.Members[name]; m.Host == n.Host && (m.APIPort == n.Ports.API || m.RaftPort == n.Ports.Raft) {
			return fmt.Sprintf("; node %s, which is being removed, still uses this address: "+
				"when it has left the cluster, stop its ramd (ramd stop)", name)
		}
	}
	return ""
}

// planRemovals plans the removal of nodes that are no longer in the spec. Such a node leaves the sync set, then stops
// PostgreSQL and renames its data directory, and then leaves the Raft group.
func (d *memberPlanner) planRemovals() {
	for _, name := range d.removedNodes() {
		if !d.canBeDropped(name) {
			// It may still run a server of this cluster.
			d.planRetire(name)
		}
		d.planLeave(name)
		if d.rec.ReservedForOther(name) {
			d.out.warn("%s, and the cluster may not tolerate that without node %s", d.rec.Reservation, name)
		}
		d.out.warn("the host of node %s keeps the cluster's tokens, passwords and key, which stay valid: when the node has "+
			"left, replace them with ramctrl secrets rotate, and the key with ramctrl secrets keygen --rotate", name)
	}
}

// planRetire plans to stop PostgreSQL permanently on a removed node.
func (d *memberPlanner) planRetire(name string) {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	s := Step{
		ID: state.StepRetire.ID(name), Kind: state.StepRetire, Node: name,
		effect:  operation.Effect{Kind: operation.StopsStandby},
		Summary: fmt.Sprintf("stop PostgreSQL on node %s and rename its data directory", name),
		Reason:  "it is no longer in the spec",
		After:   d.syncStepOf(name),
	}
	isDamaged := view.Report.Data.State == pg.DirUnknown && view.Report.Data.Generation != 0
	if !view.Reported || isDamaged || view.Report.Data.State == pg.DirCluster {
		// Without a report, the node must be assumed to have data.
		s.Destroys = dataOfNode(name)
	}
	s.After = append(s.After, d.clonesBeforeRetiring(name)...)
	switch {
	case d.inSyncSet(name):
		// Commits may wait for it, and a failover may need its promise (S2).
		if len(s.After) == 0 {
			s.WaitingFor = outOfSyncNames(name)
		}
	case current.Role() != state.RoleRetired:
		// Assign the retirement. Any WAL that its ramd has received for it, the spool, is no longer needed.
		current.Duty = state.Retire()
		current.AbandonSpool()
		s.change = operation.Reissue(current)
	case !view.Reachable:
		s.WaitingFor = fmt.Sprintf("ramd on node %s to respond; "+
			"after %s without a report, the node is removed anyway", name, RemovalTimeout)
	}
	d.out.addStep(s)
}

// clonesBeforeRetiring returns the IDs of the steps that provide new nodes with their data. A healthy standby that was
// removed keeps running until these steps complete, so that a replacement never reduces the number of copies.
func (d *memberPlanner) clonesBeforeRetiring(name string) (ids []string) {
	view := d.obs.Nodes[name]
	worksAsStandby := d.rec.Assignments[name].Role() == state.RoleStandby && view.Running() && view.Report.Problem == nil
	if !worksAsStandby {
		return nil
	}
	// Do not wait if the primary needs a restart for the new slots: that restart itself waits for the removal.
	maxSlots, _ := strconv.Atoi(d.rec.Assignments[d.primary.Name].Settings["max_replication_slots"])
	if len(d.targets.slots) > maxSlots {
		return nil
	}
	for _, n := range d.nodes {
		hasCopy := d.rec.Assignments[n.Name].Role() != "" && d.obs.Nodes[n.Name].Report.Data.State == pg.DirCluster
		switch {
		case d.conflictsWith(n, name):
			// Each would wait for the other.
		case !hasCopy:
			ids = append(ids, d.out.planned(state.StepClone.ID(n.Name), state.StepAdopt.ID(n.Name))...)
		case stateInRun(d.rec, state.StepClone.ID(n.Name)) == state.StepRunning: // a clone counts once its server has started
			ids = append(ids, d.out.planned(state.StepStart.ID(n.Name))...)
		}
	}
	return ids
}

// conflictsWith reports whether n cannot run before a removed node has released one of its ports or its data directory.
func (d *memberPlanner) conflictsWith(n spec.Node, removed string) bool {
	m := d.rec.Members[removed]
	server := d.rec.Assignments[removed].Server
	sharesPort := m.APIPort == n.Ports.API || m.RaftPort == n.Ports.Raft || server.Port == n.Ports.Postgres
	sharesDataDir := n.DataDir != "" && server.DataDir == n.DataDir
	return m.Host == n.Host && (sharesPort || sharesDataDir)
}

// planLeave plans to end the membership of a removed node. The step has no change, and so cannot begin, until the node
// needs no retirement (canBeDropped) and has left the sync set, and the Raft group has a quorum without it.
func (d *memberPlanner) planLeave(name string) {
	s := Step{
		ID: state.StepLeave.ID(name), Kind: state.StepLeave, Node: name,
		Summary: fmt.Sprintf("node %s leaves the cluster", name),
		Reason:  "it is no longer in the spec",
		After:   append(d.out.planned(state.StepRetire.ID(name)), d.syncStepOf(name)...),
		change: &state.StateChange{
			RemoveMember: name, Unreachable: !d.obs.Nodes[name].Reachable, Leftovers: d.remains(name),
		},
	}
	switch {
	case d.notAdopted(name):
		s.Details = []string{fmt.Sprintf("PostgreSQL on node %s was not adopted and is left unchanged", name)}
	case d.rec.Assignments[name].Role() != "" && removalTimedOut(d.obs.Nodes[name]):
		s.Destroys = dataOfNode(name)
		s.Details = []string{"when ramd runs there again, it stops PostgreSQL and renames the data directory"}
	}
	if d.inSyncSet(name) && len(s.After) == 0 {
		s.WaitingFor = outOfSyncNames(name)
		s.change = nil
	}
	d.awaitQuorumWithout(name, &s)
	if len(s.After) > 0 {
		s.change = nil
	}
	d.out.addStep(s)
}

// remains describes the secrets and files that stay on the host of a removed node, and the commands that clean them up.
func (d *memberPlanner) remains(name string) string {
	return "it still has the cluster's tokens and passwords, which ramctrl secrets rotate replaces, and its key, " +
		"which ramctrl secrets keygen --rotate replaces; " + d.remainingFiles(name)
}

func (d *memberPlanner) remainingFiles(name string) string {
	host := d.rec.Members[name].Host
	view := d.obs.Nodes[name]
	switch left := view.Report.Leftovers; {
	case left != nil:
		return left.Describe(host)
	case d.rec.Assignments[name].Role() != "" && !view.Reachable && !d.notAdopted(name):
		return fmt.Sprintf("ramd on host %s was unreachable: when it runs again, it stops PostgreSQL and renames "+
			"the data directory; ramd status there shows how to remove what is left", host)
	}
	return fmt.Sprintf("its ramd on host %s waits to be added again: to stop it, run ramd stop there", host)
}

func outOfSyncNames(name string) string {
	return fmt.Sprintf("node %s to be removed from %s on the primary", name, pgconf.SyncNamesSetting)
}

// syncStepOf returns the ID of the plan's sync step when commits may still wait for the node.
func (d *memberPlanner) syncStepOf(name string) []string {
	if !d.inSyncSet(name) {
		return nil
	}
	return d.out.planned(state.StepSync.ID(d.primary.Name))
}
