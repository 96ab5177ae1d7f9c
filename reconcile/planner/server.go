package planner

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// serverPlanner starts and configures the servers that have usable data.
type serverPlanner struct {
	*cluster
	out      *builder
	targets  *assigner
	restarts *restartPlanner
}

// planExisting plans the changes to a node that already has a data directory.
func (d *serverPlanner) planExisting(n spec.Node) {
	view, current := d.obs.Nodes[n.Name], d.rec.Assignments[n.Name]
	if d.hasOtherSystem(n.Name) {
		// A major upgrade converts or replaces its data.
		return
	}
	if reason := wrongData(n, view, d.rec.SystemID); reason != "" {
		d.out.block(state.CodeDataDirUnusable, n.Name, "%s", reason)
		return
	}
	if n.Name == d.primary.Name && view.Reported && view.Report.Data.State == pg.DirAbsent {
		d.out.block(state.CodeDataDirUnusable, n.Name, "the data directory of the primary %s is missing: "+
			"put it back, or run ramctrl failover or ramctrl backup restore", n.Name)
		return
	}
	if n.Name == d.primary.Name && current.Server.DataDir != n.DataDir {
		d.out.block(state.CodeSwitchoverRequired, n.Name, "the data directory of node %s moves to %s when another "+
			"node is the primary: run ramctrl switchover", n.Name, state.DataDirName(n))
	}
	if !view.Reachable {
		d.blockUnreachable(n, view)
	}
	d.out.blockOnProblem(n.Name)
	if problem := view.Report.TLSProblem; problem != "" && current.TLS != state.TLSOff {
		d.out.block(state.CodeTLSProblem, n.Name, "node %s: %s", n.Name, problem)
	}
	target := d.targets.targetAssignment(n)
	d.planStart(n, view, current)
	d.planConfigure(n, view, current, target)
	d.restarts.planRestart(n, view, current, target)
	d.planFollow(n, view, current)
	d.planCatchUp(n, view, current)
	d.planCascade(n, view, current)
}

// blockUnreachable adds the blocker for an unreachable node. After a change of leader, nodes have
// state.FirstReportLimit to report.
func (d *serverPlanner) blockUnreachable(n spec.Node, view state.NodeView) {
	var reason string
	switch {
	case view.Reported:
		reason = "is unreachable: check that the host is up and ramd is running"
	case view.SinceReport >= state.FirstReportLimit:
		reason = "has not reported to the new Raft leader yet: check that it is running"
	default:
		return
	}
	d.out.plan.Blocked = append(d.out.plan.Blocked, Blocker{
		Code: state.CodeNodeUnreachable, Node: n.Name, Reason: "ramd on node " + n.Name + " " + reason,
		Repeats: NodeProblem{Code: state.NodeUnreachable},
	})
}

// planStart adds a step for a server that should be running and is not, or that has just started and has not applied
// its assignment yet. The agent starts or rewinds such a server without a command from the leader.
func (d *serverPlanner) planStart(n spec.Node, view state.NodeView, current state.Assignment) {
	r := view.Report
	serverState := r.Server.State
	// An agent whose process has just started holds no assignment, and so has not started this server.
	justStarted := !r.Unassigned() && r.StartedFor(current) && !view.HasApplied(current)
	// An operator has promoted the standby, or the node was the primary and has not learned of the failover.
	runsAsPrimary := current.Role() == state.RoleStandby && serverState == pg.ServerRunning && !r.Server.Recovery
	runsAsAssigned := serverState == pg.ServerRunning && !justStarted && !runsAsPrimary
	canStart := view.Reachable && r.Data.State == pg.DirCluster
	if d.restartInProgress(n, view, current) || !canStart || runsAsAssigned {
		return
	}
	stoppedStandby := current.Role() == state.RoleStandby && current.Upstream() != nil && serverState == pg.ServerStopped
	needsRewind := stoppedStandby && state.NeedsRewind(current, r.Data) && !d.handedOverAllWAL(n.Name, r.Data)
	mayHaveDiverged := needsRewind || runsAsPrimary
	// Only a previous primary can be rewound (S11).
	ranUnderGrant := r.Data.WasPrimary() && r.Data.Standing == pg.WALProven
	if mayHaveDiverged && !ranUnderGrant {
		d.out.addStep(Step{
			ID: state.StepRewind.ID(n.Name), Kind: state.StepRewind, Node: n.Name, From: d.primary.Name,
			Summary: fmt.Sprintf("compare the WAL of node %s with that of primary %s", n.Name, d.primary.Name),
			Reason:  fmt.Sprintf("it may have WAL that node %s does not have, and is cloned if so", d.primary.Name),
		})
		return
	}
	if mayHaveDiverged {
		d.out.addStep(Step{
			ID: state.StepRewind.ID(n.Name), Kind: state.StepRewind, Node: n.Name, From: d.primary.Name,
			Summary: fmt.Sprintf("rewind node %s to follow primary %s", n.Name, d.primary.Name),
			Reason:  fmt.Sprintf("it has run as a primary and may have writes that node %s does not have", d.primary.Name),
		})
		return
	}
	reason := fmt.Sprintf("it is %s", serverState)
	if serverState == pg.ServerRunning {
		reason = "it has just started, and its roles and slots are being set up"
	}
	d.out.addStep(Step{
		ID: state.StepStart.ID(n.Name), Kind: state.StepStart, Node: n.Name,
		Summary: fmt.Sprintf("start PostgreSQL on node %s", n.Name), Reason: reason,
	})
}

// handedOverAllWAL reports whether a node was shut down cleanly as the previous primary, and its successor received all
// of its WAL. Safety does not depend on it: the agent compares the two histories in any case.
func (d *serverPlanner) handedOverAllWAL(node string, data pg.DataDirectory) bool {
	if len(d.rec.Decisions) == 0 {
		return false
	}
	input := d.rec.Decisions[len(d.rec.Decisions)-1].Input
	old := input.OldPrimary
	successor, _ := input.Candidate(d.primary.Name)
	unchangedSince := data.ControlState == "shut down" && data.Checkpoint == old.LSN
	return old.Node == node && old.EndsWithin(successor) && unchangedSince
}

// planFollow adds a step for a standby that is running but not streaming. It reconnects without a command from the
// leader. A spooled standby first replays the WAL that its ramd has received for it since a failover.
func (d *serverPlanner) planFollow(n spec.Node, view state.NodeView, current state.Assignment) {
	if n.Name == d.primary.Name || !view.Running() || view.Follows(current) {
		return
	}
	if !d.obs.Nodes[d.primary.Name].Running() || len(d.out.planned(state.StepStart.ID(n.Name), state.StepRestart.ID(n.Name))) > 0 {
		return // it cannot stream yet
	}
	reason := "it receives no WAL"
	if current.Data.Spooled() {
		reason = "it first replays its backlog and its spool"
	}
	d.out.addStep(Step{
		ID: state.StepFollow.ID(n.Name), Kind: state.StepFollow, Node: n.Name,
		Summary: fmt.Sprintf("connect standby %s to %s", n.Name, d.describeUpstream(d.upstreamNow(n))),
		Reason:  reason,
	})
}

// planCatchUp adds a step for a standby that streams but is not yet eligible for failover (Data.CatchingUp). The
// cluster has not converged until the standby is eligible.
func (d *serverPlanner) planCatchUp(n spec.Node, view state.NodeView, current state.Assignment) {
	streams := !current.StopReceiver && view.StreamingFrom(current.Upstream())
	if !current.Data.CatchingUp() || !streams || d.caughtUp(n.Name) {
		return
	}
	d.out.addStep(Step{
		ID: state.StepFollow.ID(n.Name), Kind: state.StepFollow, Node: n.Name,
		Summary: fmt.Sprintf("let standby %s catch up with primary %s", n.Name, d.primary.Name),
		Reason:  "it may lack commits that it has acknowledged, so it is not eligible for failover yet",
	})
}

// planCascade adds a step for a standby that streams, but cannot move to its intended upstream yet.
func (d *serverPlanner) planCascade(n spec.Node, view state.NodeView, current state.Assignment) {
	id := state.StepFollow.ID(n.Name)
	if n.Name == d.primary.Name || d.out.ids[id] || !view.StreamingFrom(current.Upstream()) {
		return
	}
	intended := d.intendedUpstream(n)
	if intended == d.upstreamNow(n) {
		// Nothing delays the move, so the configure step makes it.
		return
	}
	s := Step{
		ID: id, Kind: state.StepFollow, Node: n.Name,
		Summary:    fmt.Sprintf("connect standby %s to %s", n.Name, d.describeUpstream(intended)),
		Reason:     "it replicates from " + d.describeUpstream(current.Upstream().Node),
		WaitingFor: fmt.Sprintf("node %s to stream and catch up", intended),
	}
	switch {
	case d.bypassed(n.Name) == intended:
		s.WaitingFor = fmt.Sprintf("the next attempt, because the connection has failed: see the server log on node %s", n.Name)
	case d.inSyncSet(n.Name):
		s.WaitingFor = fmt.Sprintf("node %s to leave the sync set", n.Name)
	}
	d.out.addStep(s)
}

func (d *serverPlanner) describeUpstream(name string) string {
	if name == d.primary.Name {
		return "primary " + name
	}
	return "standby " + name
}
