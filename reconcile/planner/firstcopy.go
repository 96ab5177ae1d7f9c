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

// isCopied reports whether a standby's data directory was replaced by a copied one. If a server is running on
// it, the agent stops that server. The result is false for a directory that ramd already runs a server on (Guarded),
// and for one that a clone is going to replace.
func (d *dataPlanner) isCopied(n spec.Node, view state.NodeView, current state.Assignment) bool {
	data := view.Report.Data
	isCopyOfCluster := data.Copied && !data.Rewinding && data.SystemID == d.rec.SystemID
	copied := isCopyOfCluster && !view.Report.Server.Guarded
	managedStandby := current.Role() == state.RoleStandby && current.Release() == nil
	moves := current.Server.DataDir != n.DataDir
	replaced := current.Data.Replaces != state.ReplacesOwn || d.rec.Requests[n.Name].Reinit
	return copied && managedStandby && !moves && !replaced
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

// planCopied handles a standby with a copied data directory. An operator has usually put it there to avoid a clone, so
// none begins without a request.
func (d *dataPlanner) planCopied(n spec.Node, view state.NodeView, current state.Assignment) {
	data := view.Report.Data
	switch {
	case lacksMarker(data):
		// This may be the node's own directory, after damage.
		d.planClone(n, view, current, "its data directory has no ram.json, so it may be incomplete")
	case d.rec.PredatesRestore(data):
		d.planClone(n, view, current, state.DataPredateRestore)
	default:
		d.out.block(state.CodeDataDirUnusable, n.Name, "node %s: %s", n.Name, state.DescribeCopiedData(n.Name))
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
