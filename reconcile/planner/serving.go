package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// awaitsService reports whether the current run has restarted a server that has not been seen to serve since. Its step
// then remains in the plan, and the later restarts wait for it.
func (d *restartPlanner) awaitsService(node string) bool {
	view := d.obs.Nodes[node]
	restarted := stateInRun(d.rec, state.StepRestart.ID(node)) == state.StepRunning
	return restarted && view.Running() && view.Report.Unserved() != nil
}

// anotherNotServing returns a node other than the given one whose running server has not been seen to serve, or an
// empty string. The run that broke that server may have been superseded. A server whose own restart is due is omitted,
// because that restart may be the correction, and may come later in the order.
func (d *restartPlanner) anotherNotServing(node string) string {
	if node == d.primary.Name && d.primaryFirst {
		// No standby would test the settings first, and those that have broken one would stop all commits.
		for _, n := range d.nodes {
			view := d.obs.Nodes[n.Name]
			if unproven := view.Report.Unproven; n.Name != node && view.Running() && unproven != nil && unproven.Error != "" {
				return n.Name
			}
		}
	}
	if d.notServingNodes == nil {
		d.notServingNodes = []string{}
		for _, n := range d.nodes {
			view := d.obs.Nodes[n.Name]
			unserved := view.Report.Unserved()
			if !view.Running() || unserved == nil || d.restartIsDue(n) {
				continue
			}
			// A check in progress ends before an operator has read a preview.
			if unserved.Error != "" || !d.out.isPreview() {
				d.notServingNodes = append(d.notServingNodes, n.Name)
			}
		}
	}
	return d.firstToAwait(d.notServingNodes, node)
}

// restartIsDue reports whether the desired spec, an operator or an address that has appeared requires another restart
// of a running server.
func (d *restartPlanner) restartIsDue(n spec.Node) bool {
	current := d.rec.Assignments[n.Name]
	report := d.obs.Nodes[n.Name].Report
	unassigned := len(d.settingsNeedingRestart(current.Settings, d.settingsFor(n))) > 0
	pending := len(report.Server.PendingRestart) > 0 && !report.StartedFor(current)
	movesWAL := !report.Data.HasWALIn(d.desired.WALDirOf(n))
	return unassigned || pending || movesWAL || d.rec.Requests[n.Name].Restart || canBindMore(report)
}

// canBindMore reports whether a restart would bind an item of listen_addresses that the server lacks.
func canBindMore(r state.Report) bool {
	return slices.ContainsFunc(r.Unbound, func(u state.UnboundAddress) bool { return u.Available })
}

func nodeToServe(node string) string { return fmt.Sprintf("node %s to accept new connections", node) }

// explainNotServing adds a blocker for each server that rejects connections, if a restart waits for that reason.
func (d *restartPlanner) explainNotServing() {
	for _, n := range d.nodes {
		unserved := d.obs.Nodes[n.Name].Report.Unserved()
		if unserved == nil || unserved.Error == "" {
			continue
		}
		if slices.ContainsFunc(d.out.plan.Steps, func(s Step) bool { return s.WaitingFor == nodeToServe(n.Name) }) {
			d.out.block(state.CodeNodeUnhealthy, n.Name, "PostgreSQL on node %s runs, but does not serve: %s; no other "+
				"server is restarted meanwhile: change the spec, or repair the host", n.Name, unserved.Error)
		}
	}
}
