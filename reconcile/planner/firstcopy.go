package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// awaitsApply reports whether a node's data directory must not be created yet, and if so adds a blocker. That is the
// case if the path is occupied, or was occupied when the spec was applied. An operator who moves those files away does
// not necessarily want a new server on the same port, and so must apply the spec again.
func (d *dataPlanner) awaitsApply(n spec.Node) bool {
	if reason := d.dataDirBlocker(n); reason != "" {
		d.out.plan.Blocked = append(d.out.plan.Blocked, Blocker{
			Code: state.CodeDataDirUnusable, Node: n.Name,
			Reason: reason, AwaitsApply: true,
		})
		return true
	}
	isOperatorsPlan := d.obs.HostChecks != nil // applying it ends the wait
	hasData := d.obs.Nodes[n.Name].Report.Data.State == pg.DirCluster
	if !slices.Contains(d.rec.AwaitingApply, n.Name) || isOperatorsPlan || hasData {
		return false
	}
	d.out.block(state.CodeApplyRequired, n.Name, "node %s has no data yet, because its data directory was occupied; "+
		"it is now free: run ramctrl apply to set up the node", n.Name)
	return true
}

// isPreseeded reports whether a standby's data directory was replaced by a pre-seeded one. If a server is running on
// it, the agent stops that server. The result is false for a directory that ramd already runs a server on (Guarded),
// and for one that a clone is going to replace.
func (d *dataPlanner) isPreseeded(n spec.Node, view state.NodeView, current state.Assignment) bool {
	data := view.Report.Data
	isCopyOfCluster := data.Copied && !data.Rewinding && data.SystemID == d.rec.SystemID
	preseeded := isCopyOfCluster && !view.Report.Server.Guarded
	managedStandby := current.Role() == state.RoleStandby && current.Release() == nil
	moves := current.Server.DataDir != n.DataDir
	replaced := current.Data.Replaces != state.ReplacesOwn || d.rec.Requests[n.Name].Reinit
	return preseeded && managedStandby && !moves && !replaced
}

// planLateAdoption plans to restart a standby in place that was created without ram, and that already replicates from
// the managed cluster.
func (d *dataPlanner) planLateAdoption(n spec.Node) {
	s, a := adopt.Late(d.targets.operationInput(), d.restarts.nextAssignment(n, d.targets.targetAssignment(n)))
	s.After = []string{state.StepStart.ID(d.primary.Name)}
	d.out.addSettingChanges(n.Name, s.Settings)
	d.addFirstAssignment(d.out.stepOf(s), a)
	d.out.blockOnProblem(n.Name)
}

// planPreseeded plans to start a standby on a pre-seeded data directory, such as one from pg_basebackup or a disk
// snapshot. That directory may lack commits that the node has acknowledged before.
func (d *dataPlanner) planPreseeded(n spec.Node, view state.NodeView, current state.Assignment) {
	data := view.Report.Data
	s := Step{
		ID: state.StepStart.ID(n.Name), Kind: state.StepStart, Node: n.Name,
		Summary: fmt.Sprintf("start PostgreSQL on node %s with its pre-seeded data directory", n.Name),
		Reason:  "it already has a copy of this cluster's data",
		Details: d.describePreseeded(data),
		After:   d.out.planned(state.StepStart.ID(d.primary.Name)),
	}
	a := d.restarts.nextAssignment(n, d.targets.targetAssignment(n))
	// The directory is used as it is, without a clone or a rewind. No failover relies on it until it has caught up.
	a.AbandonSpool()
	a.Data.Generation = max(1, data.Generation, current.Data.Generation)
	a.Data.State = state.DataCatchingUp
	a.Duty.Follow.Rewind = false
	a.Data.Origin = state.Provenance{}
	d.addFirstAssignment(s, a)
	if p := view.Report.Problem; view.Reachable && p != nil && p.Impossible {
		// A retry cannot succeed, and the directory may have writes that its owner needs.
		d.out.block(p.Code, n.Name, "node %s: %s: move it away so that ram clones the node, or run ramctrl nodes reinit "+
			"%s to replace it", n.Name, p.Text, n.Name)
	} else {
		d.out.blockOnProblem(n.Name)
	}
}

// addFirstAssignment adds step s for a standby with existing data. The step gives the standby the assignment a as soon
// as the primary has a slot for it.
func (d *dataPlanner) addFirstAssignment(s Step, a state.Assignment) {
	view := d.obs.Nodes[s.Node]
	current := d.rec.Assignments[s.Node]
	switch {
	case len(s.After) > 0:
	case !view.Reachable:
		s.WaitingFor = ramdToRespond(s.Node)
	case !d.readyToClone(s.Node):
		s.WaitingFor = fmt.Sprintf("replication slot %s on node %s", pg.SlotName(s.Node), d.primary.Name)
	case current.Role() == "":
		a.Serial = d.nextSerial(s.Node)
		s.change = operation.Assign(a)
	case !current.Equal(a):
		s.change = operation.Reissue(a)
	}
	d.out.addStep(s)
}

// describePreseeded describes how far a pre-seeded data directory is behind, and which checks remain.
func (d *dataPlanner) describePreseeded(data pg.DataDirectory) (details []string) {
	primary := d.obs.Nodes[d.primary.Name].Report.Server
	if primary.LSN > data.Checkpoint && data.Checkpoint != 0 {
		details = append(details, fmt.Sprintf("nothing is copied: its latest checkpoint is %s of WAL behind "+
			"primary %s", data.Checkpoint.Behind(primary.LSN).Human(), d.primary.Name))
	}
	if data.NextWAL != 0 && data.NextWAL < primary.OldestWAL {
		// Without an archive block, preseedBlocker has rejected such a directory.
		details = append(details, fmt.Sprintf("primary %s has removed the WAL from %s to %s, which the standby "+
			"fetches from repository %s", d.primary.Name, data.NextWAL, primary.OldestWAL,
			d.desired.Archive.Repository))
	}
	if data.WasPrimary() {
		details = append(details, fmt.Sprintf("it is a copy of a primary: ramd first compares its WAL with that of "+
			"node %s, and leaves it untouched if it has writes of its own", d.primary.Name))
	}
	return details
}
