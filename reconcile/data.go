package reconcile

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// dataPlanner determines the source of each node's data: initdb, a restore, a clone or a pre-seeded directory. Nodes
// that already have usable data are passed on to serverPlanner.
type dataPlanner struct {
	*cluster
	out        *builder
	targets    *assigner
	restarts   *restartPlanner
	servers    *serverPlanner
	operations *operationPlanner
	cloneSteps []string // IDs of clone steps, in order
	// waitingMoves are the IDs of clone steps that move a data directory and cannot begin yet. They do not count
	// towards MaxClones, because they may wait for a node that has to be cloned.
	waitingMoves []string
}

// serverPlanner starts and configures the servers that have usable data.
type serverPlanner struct {
	*cluster
	out      *builder
	targets  *assigner
	restarts *restartPlanner
}

// planData plans the nodes that hold data: the first primary of a new cluster, the clones of standbys, and changes to
// existing servers.
func (d *dataPlanner) planData() {
	if d.rec.SystemID == 0 {
		d.planInit()
	}
	if d.restarts.primaryFirst && d.rec.SystemID != 0 {
		d.servers.planExisting(d.primary)
	}
	for _, n := range d.nodes {
		if !n.Witness && n.Name != d.primary.Name && !adopt.Covers(d.rec, d.desired, n, d.obs.Nodes[n.Name].Report.Data) {
			d.planStandby(n)
		}
	}
	if !d.restarts.primaryFirst && d.rec.SystemID != 0 {
		d.servers.planExisting(d.primary)
	}
}

// planInit plans the first data directory of the cluster, which is created by initdb or restored from a backup.
func (d *dataPlanner) planInit() {
	if adopt.Pending(d.rec, d.desired) { // planned here, because the clones of other nodes depend on its steps
		d.operations.planOperations(func(op activeOperation) bool { return op.Kind == adopt.Name })
		return
	}
	name := d.primary.Name
	view, current := d.obs.Nodes[name], d.rec.Assignments[name]
	if d.isMember(name) && view.Reachable && current.Role() != state.RolePrimary && d.awaitsApply(d.primary) {
		return
	}
	s := Step{
		ID: state.StepInit.ID(name), Kind: state.StepInit, Node: name,
		Summary: fmt.Sprintf("initialize PostgreSQL %d on node %s and start it as primary", d.desired.Postgres.Version, name),
		Reason:  "the cluster has no data yet",
		After:   d.out.planned(state.StepJoin.ID(name)),
	}
	source := state.BootstrapSource(d.desired)
	if source != nil {
		s.Kind, s.From = state.StepRestore, "repository "+source.Repository
		s.Summary = fmt.Sprintf("restore node %s from backup %s of repository %s to %s and start it as primary",
			name, source.Backup, source.Repository, source.Target)
		if source.AcceptGap != "" {
			s.Summary += fmt.Sprintf("; if WAL file %s is missing, lose all later commits", source.AcceptGap)
		}
		if source.IfExists {
			s.Summary += "; initialize it if the repository has no backup"
		}
	}
	switch {
	case !d.isMember(name):
	case !view.Reachable:
		s.WaitingFor = ramdToRespond(name)
	case current.Role() == state.RolePrimary:
		s.change = d.continueInit(view, current, source)
	case view.Report.Data.State == "":
		s.WaitingFor = fmt.Sprintf("ramd on node %s to inspect its data directory", name)
	default:
		a := d.targets.targetAssignment(d.primary)
		a.Term, a.Data.Generation, a.Serial = d.rec.Term+1, 1, d.nextSerial(name)
		a.Grant.StartPermit, a.Data.Source = a.Serial, state.RestoreFrom(source)
		s.change = &state.StateChange{
			GrantPrimary: &state.GrantPrimary{Node: name, Term: d.rec.Term + 1},
			Assignments:  []state.Assignment{a},
		}
	}
	d.out.addStep(s)
	d.out.blockOnProblem(name)
}

// continueInit returns the next change while the first data directory is being created: a new assignment if the spec
// has been corrected, or the system identifier once the server runs. It returns nil while the agent is working.
func (d *dataPlanner) continueInit(view state.NodeView, current state.Assignment, source *state.RestoreSource) *state.StateChange {
	a := d.targets.targetAssignment(d.primary)
	a.Data.Source, a.Adoption = state.RestoreFrom(source), nil
	if a.Server.DataDir != current.Server.DataDir {
		a.Data.Generation++ // ignore any data at the previous path
	}
	data := view.Report.Data
	switch {
	case !current.Equal(a):
		return operation.Reissue(a)
	case data.State == pg.DirCluster && data.Generation >= current.Data.Generation && view.HasApplied(current):
		return &state.StateChange{SystemID: data.SystemID, Events: d.bootstrapEvents(data)}
	}
	return nil
}

// bootstrapEvents returns a warning for each way in which a cluster that was created from a backup differs from the
// original one.
func (d *dataPlanner) bootstrapEvents(data pg.DataDirectory) (events []state.Event) {
	if data.Timeline <= 1 { // created by initdb
		return nil
	}
	warnings := []string{"a backup contains no API tokens; copy the new admin.token, and create the tokens of " +
		"pipelines and other clients again with ramctrl token create"}
	if d.rec.Secrets.CA == (state.DerivedCA{}) {
		warnings = append(warnings, "the hosts have no cluster key, so the CA is new; give clients the new ca.crt")
	}
	for line := range strings.Lines(data.RestoreWarnings) {
		warnings = append(warnings, strings.TrimSpace(line))
	}
	for _, warning := range warnings {
		events = append(events, state.Event{
			Kind: state.EventRestore, Severity: state.Warning, Node: d.primary.Name,
			Message: "the cluster was created from a backup", Reason: warning,
		})
	}
	return events
}

// foreignData returns the blocker for a data directory that ramd did not create and must not touch (S6).
func foreignData(n spec.Node, r state.Report) string {
	if r.Data.State == pg.DirForeign {
		return fmt.Sprintf("%s on node %s is not empty and is not a PostgreSQL data directory: "+
			"empty it, or choose another data_dir, and run ramctrl apply", state.DataDirName(n), n.Name)
	}
	return fmt.Sprintf("%s on node %s already holds a PostgreSQL cluster (system identifier %s): move it away, or "+
		"choose another data_dir, and run ramctrl apply", state.DataDirName(n), n.Name, r.Data.SystemID)
}

// wrongData returns the reason why ramd must not touch a node's data directory (S6), or an
// empty string when the data belongs to this cluster.
func wrongData(n spec.Node, view state.NodeView, id pg.SystemID) string {
	data := view.Report.Data
	switch {
	case data.State == pg.DirForeign, data.State == pg.DirCluster && id == 0:
		return foreignData(n, view.Report)
	case data.State == pg.DirCluster && data.SystemID != id:
		return fmt.Sprintf("node %s holds data of another PostgreSQL cluster (system identifier %s, this cluster "+
			"has %s): move that data away, then ramd clones the node", n.Name, data.SystemID, id)
	}
	return ""
}

// planExisting plans the changes to a node that already has a data directory.
func (d *serverPlanner) planExisting(n spec.Node) {
	view, current := d.obs.Nodes[n.Name], d.rec.Assignments[n.Name]
	if d.hasOtherSystem(n.Name) {
		return
	}
	if reason := wrongData(n, view, d.rec.SystemID); reason != "" {
		d.out.block(state.CodeDataDirUnusable, n.Name, "%s", reason)
		return
	}
	if n.Name == d.primary.Name && view.Reported && view.Report.Data.State == pg.DirAbsent {
		d.out.block(state.CodeDataDirUnusable, n.Name, "the data directory of the primary %s is missing: "+
			"restore it, or make another node the primary (ramctrl failover)", n.Name)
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
}

// blockUnreachable adds the blocker for an unreachable node. After a change of leader, nodes have
// state.FirstReportLimit to report.
func (d *serverPlanner) blockUnreachable(n spec.Node, view state.NodeView) {
	if view.Reported {
		d.out.block(state.CodeNodeUnreachable, n.Name, "ramd on node %s is unreachable: "+
			"check that the host is up and ramd is running", n.Name)
		return
	}
	if view.SinceReport >= state.FirstReportLimit {
		d.out.block(state.CodeNodeUnreachable, n.Name, "ramd on node %s has not reported to the new Raft leader "+
			"yet: check that it is running", n.Name)
	}
}

// planStart adds a step for a server that should be running and is not, or that has just started and has not applied
// its assignment yet. The agent starts or rewinds such a server without a command from the leader.
func (d *serverPlanner) planStart(n spec.Node, view state.NodeView, current state.Assignment) {
	r := view.Report
	serverState := r.Server.State
	justStarted := r.Serial > 0 && r.StartedSerial == current.Serial && !view.HasApplied(current)
	manualPromotion := current.Role() == state.RoleStandby && serverState == pg.ServerRunning && !r.Server.Recovery
	if d.restartInProgress(n, view, current) || !view.Reachable || serverState == pg.ServerRunning &&
		!justStarted && !manualPromotion || r.Data.State != pg.DirCluster {
		return
	}
	if manualPromotion || current.Role() == state.RoleStandby && current.Upstream() != nil &&
		serverState == pg.ServerStopped && state.NeedsRewind(current, r.Data) {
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

// planFollow adds a step for a standby that is running but not streaming. It reconnects without a command from the
// leader.
func (d *serverPlanner) planFollow(n spec.Node, view state.NodeView, current state.Assignment) {
	if n.Name == d.primary.Name || !view.Running() || view.Follows(current) {
		return
	}
	if !d.obs.Nodes[d.primary.Name].Running() || len(d.out.planned(state.StepStart.ID(n.Name), state.StepRestart.ID(n.Name))) > 0 {
		return // it cannot stream yet
	}
	d.out.addStep(Step{
		ID: state.StepFollow.ID(n.Name), Kind: state.StepFollow, Node: n.Name,
		Summary: fmt.Sprintf("connect standby %s to primary %s", n.Name, d.primary.Name),
		Reason:  "it receives no WAL",
	})
}

// planCatchUp adds a step for a standby that streams but is not yet eligible for failover (Data.CatchingUp). The
// cluster has not converged until the standby is eligible.
func (d *serverPlanner) planCatchUp(n spec.Node, view state.NodeView, current state.Assignment) {
	if !current.Data.CatchingUp || current.StopReceiver || !view.StreamingFrom(current.Upstream()) || d.caughtUp(n.Name) {
		return
	}
	d.out.addStep(Step{
		ID: state.StepFollow.ID(n.Name), Kind: state.StepFollow, Node: n.Name,
		Summary: fmt.Sprintf("let standby %s catch up with primary %s", n.Name, d.primary.Name),
		Reason:  "it may lack commits that it has acknowledged, so it is not eligible for failover yet",
	})
}

// primaryTakesWrites reports whether the primary was running and not in recovery at its last report.
func (d *cluster) primaryTakesWrites() bool {
	view := d.obs.Nodes[d.primary.Name]
	return view.Running() && !view.Report.Server.Recovery
}
