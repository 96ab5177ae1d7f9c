package planner

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
)

// dataPlanner determines the source of each node's data: initdb, a restore or a clone. Nodes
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

// planData plans the nodes that hold data: the first primary of a new cluster, the clones of standbys, and changes to
// existing servers.
func (d *dataPlanner) planData() {
	if d.rec.SystemID == 0 {
		d.planInit()
	}
	// restartPlanner requires that the nodes are planned in the order in which they restart.
	if d.restarts.primaryFirst && d.rec.SystemID != 0 {
		d.servers.planExisting(d.primary)
	}
	for _, n := range d.nodes {
		if n.HasData() && n.Name != d.primary.Name && !adopt.Covers(d.rec, d.desired, n, d.obs.Nodes[n.Name].Report.Data) {
			d.planStandby(n)
		}
	}
	if !d.restarts.primaryFirst && d.rec.SystemID != 0 {
		d.servers.planExisting(d.primary)
	}
}

// planInit plans the first data directory of the cluster, which is created by initdb or restored from a backup. If the
// spec adopts existing servers, it plans that operation instead.
func (d *dataPlanner) planInit() {
	if adopt.Pending(d.rec, d.desired) { // planned here, because the clones of other nodes depend on its steps
		d.operations.planOperations(func(op activeOperation) bool { return op.Kind == adopt.Name })
		return
	}
	name := d.primary.Name
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	readyForGrant := d.isMember(name) && view.Reachable && current.Role() != state.RolePrimary
	if readyForGrant && d.awaitsApply(d.primary) {
		// The path is or was occupied by other files, and awaitsApply has added a blocker.
		return
	}
	step := Step{
		ID: state.StepInit.ID(name), Kind: state.StepInit, Node: name,
		Summary: fmt.Sprintf("initialize PostgreSQL %d on node %s and start it as primary", d.desired.Postgres.Version, name),
		Reason:  "the cluster has no data yet",
		After:   d.out.planned(state.StepJoin.ID(name)),
	}
	source := state.BootstrapSource(d.desired)
	if source != nil {
		step.Kind = state.StepRestore
		step.From = "repository " + source.Repository
		step.Summary = fmt.Sprintf("restore node %s from backup %s of repository %s to %s and start it as primary",
			name, source.Backup, source.Repository, source.Target)
		if source.AcceptGap != "" {
			step.Summary += fmt.Sprintf("; if WAL file %s is missing, lose all later commits", source.AcceptGap)
		}
		if source.IfExists {
			step.Summary += "; initialize it if the repository has no backup"
		}
	}
	switch {
	case !d.isMember(name):
		// The step comes after the join.
	case !view.Reachable:
		step.WaitingFor = ramdToRespond(name)
	case current.Role() == state.RolePrimary:
		// The node has been assigned the work.
		step.change = d.continueInit(view, current, source)
	case view.Report.Data.State == "":
		step.WaitingFor = fmt.Sprintf("ramd on node %s to inspect its data directory", name)
	default:
		a := d.targets.targetAssignment(d.primary)
		// Grant the primary role in a new term. Generation 1 makes the agent create the data directory.
		a.Term = d.rec.Term + 1
		a.Data.Generation = 1
		a.Serial = d.nextSerial(name)
		a.Data.Source = state.RestoreFrom(source)
		a.PermitStart(view.Report)
		step.change = &state.StateChange{
			GrantPrimary: &state.GrantPrimary{Node: name, Term: d.rec.Term + 1, Grounds: state.NoData},
			Assignments:  []state.Assignment{a},
		}
	}
	d.out.addStep(step)
	d.out.blockOnProblem(name)
}

// continueInit returns the next change while the first data directory is being created: a new assignment if the spec
// has been corrected, or the system identifier once the server runs. It returns nil while the agent is working. source
// is nil for initdb. The agent creates a new directory if the assignment has a higher generation than the existing one.
func (d *dataPlanner) continueInit(view state.NodeView, current state.Assignment, source *state.RestoreSource) *state.StateChange {
	a := d.targets.targetAssignment(d.primary)
	a.Data.Source = state.RestoreFrom(source)
	a.Data.Origin = state.Provenance{}
	if a.Server.DataDir != current.Server.DataDir {
		a.Data.Generation++ // ignore any data at the previous path
	}
	data := view.Report.Data
	switch {
	case !current.Equal(a):
		return operation.Reissue(a)
	case data.State == pg.DirCluster && data.Generation >= current.Data.Generation && view.HasApplied(current):
		change := &state.StateChange{SystemID: data.SystemID}
		if source != nil && data.Timeline > 1 { // with if_exists, initdb may have created the data
			change.SourceRepository = source.Repository
			change.Events = d.bootstrapEvents(data, source.Repository)
		}
		return change
	}
	return nil
}

// bootstrapEvents returns a warning for each way in which a cluster that was created from a backup differs from the
// original one. repository is that of the backup.
func (d *dataPlanner) bootstrapEvents(data pg.DataDirectory, repository string) (events []state.Event) {
	warnings := []string{"a backup contains no API tokens; copy the new admin.token, and create the tokens of " +
		"pipelines and other clients again with ramctrl secrets token create"}
	if d.rec.Secrets.CA == (state.DerivedCA{}) {
		warnings = append(warnings, "the hosts have no cluster key, so the CA is new; give clients the new ca.crt")
	}
	if d.rec.Spec.WritesTo(repository) {
		warnings = append(warnings, "it stores no WAL and no backup in repository "+repository+
			", which belongs to the original cluster; if that is gone, run ramctrl backup claim")
	}
	if d.rec.Isolated() {
		warnings = append(warnings, state.IsolationReason+"; "+state.IsolationRemedy)
	}
	if data.Restored.Backup != "" {
		warnings = append(warnings, "its data is from "+data.Restored.String())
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
