// Package restore restores the whole cluster to an earlier point in time.
//
// A new term begins, in which one node is restored from a backup and becomes the primary. All other nodes are detached
// until then, so that no server accepts writes. Ordinary planning then clones them from the new primary.
package restore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Name is the kind of a restore.
const Name state.OperationKind = "restore"

var (
	restorePrimary = state.Phase{
		Name: "restore-primary", Summary: "restoring the primary from the backup",
		Locks:  state.WholeCluster.With(state.Locks{Exclusive: state.LockData, Shared: state.LockBackups}),
		Cancel: true, Disruption: state.DisruptsWrites,
	}
	cloneStandbys = state.Phase{
		Name: "clone-standbys", Summary: "cloning the standbys from the restored primary",
		Disruption: state.DisruptsStandby, Outcome: state.OutcomeDone,
	}
	stopRestore = state.Phase{
		Name: "stop-restore", Summary: "stopping the restore", Reverts: true, Disruption: state.DisruptsWrites,
		Locks: state.WholeCluster,
	}
	rollBack = state.Phase{
		Name: "roll-back", Summary: "returning to the data from before the restore", Reverts: true,
		Disruption: state.DisruptsWrites, Outcome: state.OutcomeCanceled,
	}
)

// Kind defines the restore.
var Kind = operation.Kind{
	Name: Name, Phases: []state.Phase{restorePrimary, cloneStandbys, stopRestore, rollBack}, Next: next, Cancel: cancel,
}

// Params are the parameters of a restore.
type Params struct {
	Source state.RestoreSource `json:"source"`
	// Node is the node that is restored and becomes the primary.
	Node string `json:"node"`
	// Previous is the state to which a canceled restore returns.
	Previous Previous `json:"previous"`
	// CanceledBy is the operator who asked to cancel the restore, if any.
	CanceledBy string `json:"canceled_by,omitempty"`
}

// Previous is the state of the cluster before a restore.
type Previous struct {
	// Primary is empty if the restore began during a failover or another restore.
	Primary       string            `json:"primary"`
	Timeline      pg.Timeline       `json:"timeline,omitempty"`
	MinGeneration uint64            `json:"min_generation,omitempty"`
	Generations   map[string]uint64 `json:"generations"` // by node
	// Sync has the sync sets that acknowledged the writes in the previous data.
	Sync state.SyncState `json:"sync,omitzero"`
	// AssignedTimeline is the Grant.Timeline of Primary.
	AssignedTimeline pg.Timeline `json:"assigned_timeline,omitempty"`
}

// InProgress returns the parameters of the restore for which writes have stopped. It reports false if there is none.
func InProgress(rec *state.Record) (Params, bool) {
	op := rec.ActiveOperation(Name)
	if op == nil || op.Phase.Name != restorePrimary.Name && op.Phase.Name != stopRestore.Name {
		return Params{}, false
	}
	return operation.Params[Params](*op), true
}

// Start returns the change that starts a restore on a node. An empty node stands for the primary. The new restore
// supersedes an earlier restore that can no longer be canceled, because the earlier restore may never finish.
//
// Start returns an error if operation.CheckStart fails, the cluster has no data, a backup job is running, a standby
// still has the old major version, or the node is unreachable or cannot become the primary.
func Start(rec *state.Record, obs state.Observed, source state.RestoreSource, node, by string) (state.StateChange, error) {
	node = cmp.Or(node, rec.Primary)
	if err := check(rec, obs, node); err != nil {
		return state.StateChange{}, err
	}
	p := Params{Source: source, Node: node, Previous: previousOf(rec, obs)}
	reset := &state.ResetCluster{Term: rec.Term, Primary: node, Timeline: max(rec.Timeline, p.Previous.Timeline) + 1}
	for name, generation := range p.Previous.Generations {
		// The data of a canceled restore has a higher generation than assigned, and must not pass for that of this one.
		reset.MinGeneration = max(reset.MinGeneration, generation+1, obs.Nodes[name].Report.Data.Generation+1)
	}
	earlier, supersedes := InProgress(rec)
	if supersedes {
		p.Previous = earlier.Previous
		p.Previous.Primary = ""
	}
	assignments := failover.DetachAll(rec)
	for i := range assignments {
		name, a := assignments[i].Node, &assignments[i]
		if supersedes {
			a.Data.Source, a.Data.Generation = state.DataSource{}, p.Previous.Generations[name]
		}
		// The previous primary of an earlier restore may not have been cloned yet.
		notCloned := obs.Nodes[name].Report.Data.Generation < rec.MinGeneration
		a.Data.KeepOldCopy = name == rec.Primary || a.Data.KeepOldCopy && (supersedes || notCloned)
		if name == rec.Primary {
			a.Duty = state.Drain(state.Replay{}) // so that all its WAL is archived
		}
		if name == node {
			a.Duty = state.Primary{}.Duty()
			a.Data.Generation, a.Data.Source, a.Data.KeepOldCopy = reset.MinGeneration, p.firstSource(), true
			a.Grant.StartPermit, a.Grant.Timeline = a.Serial, reset.Timeline
			a.Settings = maps.Clone(a.Settings)
			pgconf.SetSyncSet(a.Settings, rec.Spec, state.SyncSet{})
		}
	}
	goal := fmt.Sprintf("the cluster on node %s from %s to %s", node, source.Backup, source.Target)
	start := operation.Start(Name, restorePrimary, "restore "+goal, p)
	start.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Warning, Node: node, Message: "restoring " + goal,
		Reason: "requested by " + by,
	}
	return state.StateChange{Operation: start, Reset: reset, Assignments: assignments}, nil
}

// firstSource returns the data source with which the node begins. It waits for the last WAL of a primary on another node.
func (p Params) firstSource() state.DataSource {
	if p.Source.ArchivedUpTo != 0 && p.Previous.Primary != "" && p.Previous.Primary != p.Node {
		return state.DataSource{Kind: state.FromBackupDeferred, Restore: &p.Source}
	}
	return state.RestoreFrom(&p.Source)
}

func check(rec *state.Record, obs state.Observed, node string) error {
	if rec.SystemID == 0 {
		return errors.New("the cluster has no data yet: write bootstrap { restore { ... } } in the spec")
	}
	others := *rec
	if p, restoring := InProgress(rec); restoring &&
		(rec.Assignments[p.Node].Data.Source.Kind == state.FromBackupCanceled || checkCancel(rec, obs, p) != nil) {
		others.Operations = nil // only one operation forbids planning at a time
	}
	if err := operation.CheckStart(&others); err != nil {
		return err
	}
	n, inSpec := rec.Spec.Node(node)
	switch role := rec.Assignments[node].Role(); {
	case slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool { return rec.OnOldVersion(n.Name) }):
		return errors.New("a standby still has the old major version: " +
			"run ramctrl upgrade finalize or ramctrl upgrade rollback first")
	case len(rec.ActiveJobs()) > 0:
		return rec.ActiveJobs()[0].Conflict()
	case !inSpec || !n.Promotable():
		return fmt.Errorf("node %q cannot be restored and become the primary: "+
			"name a node that holds data and has a priority above 0", node)
	case !obs.Nodes[node].Reachable:
		return fmt.Errorf("ramd on node %s is unreachable: choose another node with --node", node)
	case role != state.RolePrimary && role != state.RoleStandby:
		return fmt.Errorf("node %s has no assignment yet: wait until it has joined", node)
	}
	return nil
}

func previousOf(rec *state.Record, obs state.Observed) Previous {
	report := obs.Nodes[rec.Primary].Report
	p := Previous{
		Primary: rec.Primary, Timeline: cmp.Or(max(report.Server.Timeline, report.Data.Timeline), rec.Timeline),
		MinGeneration: rec.MinGeneration, Generations: map[string]uint64{},
		Sync: rec.Sync, AssignedTimeline: rec.Assignments[rec.Primary].Grant.Timeline,
	}
	for name, a := range rec.Assignments {
		p.Generations[name] = a.Data.Generation
	}
	return p
}

func next(in operation.Input) (r operation.Result) {
	if in.In(restorePrimary) {
		return planRestore(in)
	}
	if in.In(stopRestore) {
		return planStop(in)
	}
	lags := func(n spec.Node) bool { return !n.Witness && !in.Serves(n.Name) }
	if !in.Busy && !slices.ContainsFunc(in.Record.Spec.Nodes, lags) {
		r.Update(in.Finish(in.Operation.Phase.Outcome, ""))
	}
	return r
}

// planRestore returns all steps of the cluster until the restored primary accepts writes.
func planRestore(in operation.Input) (r operation.Result) {
	p := operation.Params[Params](in.Operation)
	view, assigned := in.Observed.Nodes[p.Node], in.Record.Assignments[p.Node]
	s := operation.Step{
		ID: state.StepRestore.ID(p.Node), Kind: state.StepRestore, Node: p.Node, From: "repository " + p.Source.Repository,
		Summary: fmt.Sprintf("restore node %s from %s to %s and make it the primary",
			p.Node, p.Source.Backup, p.Source.Target),
		Reason: "requested by " + in.Operation.By,
		Effect: operation.Effect{Kind: operation.RestoresPrimary},
	}
	restored := view.Report.Data.State == pg.DirCluster && view.Report.Data.Generation >= in.Record.MinGeneration
	switch {
	case !view.Reachable:
		s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", p.Node)
		blockUnreachable(&r, p.Node, view, "restore")
	case assigned.Data.Source.Kind == state.FromBackupDeferred && mayStillArchive(in, p.Previous.Primary):
		s.WaitingFor = fmt.Sprintf("node %s to shut down and archive its last WAL", p.Previous.Primary)
	case assigned.Data.Source.Kind == state.FromBackupDeferred:
		s.Change = begin(in, p)
	case restored && !view.Report.Server.Recovery && view.HasApplied(assigned):
		s.Change = complete(in, p, view.Report)
	case restored && hasExited(view, assigned):
		// Failure detection is off, so nothing else permits another start. The leader applies its backoff.
		assigned.Restart = assigned.Serial + 1
		s.Change = operation.Reissue(assigned)
	}
	r.Add(s)
	if problem := view.Report.Problem; view.Reachable && problem != nil {
		r.Block(p.Node, "node %s: %s; to go back to the data from before the restore, use ramctrl operation cancel %d",
			p.Node, problem.Text, in.Operation.ID)
	}
	for _, n := range spec.NodesByID(in.Spec.Nodes) {
		if !n.Witness && n.Name != p.Node {
			r.Add(operation.Step{
				ID: state.StepClone.ID(n.Name), Kind: state.StepClone, Node: n.Name, From: p.Node, After: []string{s.ID},
				Summary: fmt.Sprintf("clone node %s from node %s", n.Name, p.Node), Reason: "the cluster is being restored",
			})
		}
	}
	return r
}

// shutdownTimeout is how long a restore waits for the previous primary to stop. Its guard kills it earlier, when its
// lease expires, unless the host hangs.
const shutdownTimeout = 90 * time.Second

// mayStillArchive reports whether to keep waiting for the last WAL of the previous primary. Clients commit until its
// shutdown begins, so the position that it reported earlier does not show where its WAL ends.
func mayStillArchive(in operation.Input, node string) bool {
	return !hasStopped(in, node) && !in.Observed.Nodes[node].KnownUnreachable() &&
		in.Observed.Now.Sub(in.Operation.Started) < shutdownTimeout
}

// hasStopped reports whether the server of the previous primary has exited. The archiver is among its last processes.
func hasStopped(in operation.Input, node string) bool {
	view := in.Observed.Nodes[node]
	return view.Reported && view.Report.ObservedSince(in.Record.Assignments[node].Serial) &&
		view.Report.Server.State == pg.ServerStopped
}

// begin returns the change that lets the node begin a deferred restore. PostgreSQL switches to a new segment before its
// shutdown checkpoint, so after a clean shutdown the earlier segments have all commits, and the last is never archived.
func begin(in operation.Input, p Params) *state.StateChange {
	u, data := in.Enter(restorePrimary), in.Observed.Nodes[p.Previous.Primary].Report.Data
	switch clean := hasStopped(in, p.Previous.Primary) && data.ControlState == "shut down"; {
	case clean && data.SegmentSize != 0:
		p.Source.ArchivedUpTo = data.Checkpoint - data.Checkpoint%pg.LSN(data.SegmentSize)
		u.Params = operation.Encode(p)
	case !clean && p.Source.Target == (state.RecoveryTarget{}):
		u.Warning = fmt.Sprintf("node %s did not confirm a clean shutdown, so the archive may lack its last writes; "+
			"its data directory is kept", p.Previous.Primary)
	}
	assigned := in.Record.Assignments[p.Node]
	assigned.Data.Source = state.RestoreFrom(&p.Source)
	change := operation.Reissue(assigned)
	change.Operation = u
	return change
}

// blockUnreachable adds the blocker for the unreachable node of a restore. No failover replaces that node, so the
// cluster has no primary until an operator acts.
func blockUnreachable(r *operation.Result, node string, view state.NodeView, work string) {
	if view.KnownUnreachable() {
		r.Block(node, "ramd on node %s is unreachable: start it to complete the %s or, if its host is lost, use "+
			"ramctrl backup restore --node to restore another node", node, work)
	}
}

// hasExited reports whether a primary has used its permit to start, and has stopped since.
func hasExited(v state.NodeView, a state.Assignment) bool {
	return v.Idle(a) && v.Report.Server.State == pg.ServerStopped && !a.MayStart(v.Report.UsedStartPermit)
}

// complete returns the change that records the restored primary.
func complete(in operation.Input, p Params, report state.Report) *state.StateChange {
	u, server := in.Enter(cloneStandbys), report.Server
	u.Message = fmt.Sprintf("the cluster is restored to %s, and node %s is its primary on timeline %d",
		p.Source.Target, p.Node, server.Timeline)
	if end := server.SwitchPoint; p.Source.Target == (state.RecoveryTarget{}) && end != 0 && end < p.Source.ArchivedUpTo {
		u.Warning = fmt.Sprintf("the archive ended at LSN %s, so the restored data lacks the later writes of node %s, which "+
			"had reached LSN %s; its previous data directory is kept", end, p.Previous.Primary, p.Source.ArchivedUpTo)
	}
	if found := report.Data.RestoreWarnings; found != "" {
		u.Warning = strings.TrimSpace(cmp.Or(u.Warning, in.Operation.Warning) + "\n" + found)
		u.Warning = strings.ReplaceAll(u.Warning, "\n", "; also, ")
	}
	u.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Info, Node: p.Node,
		Message: fmt.Sprintf("node %s has been restored and accepts writes; the other nodes are cloned from it", p.Node),
		Reason:  "the previous data directory is kept beside the new one",
	}
	return &state.StateChange{Operation: u, Restored: &state.Restored{
		Source: p.Source, SwitchPoint: server.SwitchPoint, Abandoned: p.Previous.Timeline,
	}}
}

// checkCancel returns an error if a restore cannot return to the previous data, or if that is unknown.
func checkCancel(rec *state.Record, obs state.Observed, p Params) error {
	switch {
	case obs.Nodes[p.Node].Report.Data.Generation >= rec.MinGeneration:
		return fmt.Errorf("the restored data is already in place on node %s: "+
			"use ramctrl backup restore to go to another point in time; the previous data is kept beside it", p.Node)
	case p.Previous.Primary == "":
		return errors.New("the restore began during a failover or another restore, so there is no primary to return " +
			"to: use ramctrl backup restore to choose another point in time or another node")
	case !obs.Nodes[p.Node].Reachable:
		return fmt.Errorf("ramd on node %s is unreachable, and the restored data may already be in place there: "+
			"retry when it responds, or use ramctrl backup restore --node to restore another node", p.Node)
	}
	return nil
}

// cancel instructs the node to stop its restore. The cluster cannot return to the previous data yet: the node may
// have put the restored data in place since its last report, and may even accept writes.
func cancel(in operation.Input, by string) (state.StateChange, error) {
	p := operation.Params[Params](in.Operation)
	if err := checkCancel(in.Record, in.Observed, p); err != nil {
		return state.StateChange{}, err
	}
	assigned := in.Record.Assignments[p.Node]
	assigned.Data.Source, p.CanceledBy = state.DataSource{Kind: state.FromBackupCanceled, Restore: &p.Source}, by
	change := operation.Reissue(assigned)
	change.Operation = in.Enter(stopRestore)
	change.Operation.Params = operation.Encode(p)
	return *change, nil
}

// planStop waits until the node has stopped its restore. The cluster then returns to the previous data or, if the
// restored data is in place, completes the restore.
func planStop(in operation.Input) (r operation.Result) {
	p := operation.Params[Params](in.Operation)
	view, assigned := in.Observed.Nodes[p.Node], in.Record.Assignments[p.Node]
	s := operation.Step{
		ID: state.StepRestore.ID(p.Node), Kind: state.StepRestore, Node: p.Node,
		Summary: "stop the restore of node " + p.Node, Reason: "requested by " + p.CanceledBy,
	}
	report := view.Report
	// A node with an unreadable data directory must not prevent the cancellation, unless a server may be running on data
	// of an unknown generation. For data that turns out to be restored, see state.Assignment.IsCanceledRestore.
	observed := report.Data.State != pg.DirUnknown || report.Data.Generation != 0 || report.Server.State == pg.ServerStopped
	switch {
	case in.Record.Pause != nil:
		s.WaitingFor = "ramctrl resume"
		r.Block("", "the cluster is paused by %s: run ramctrl resume to complete the cancellation", in.Record.Pause.By)
	case !view.Reachable:
		s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", p.Node)
		blockUnreachable(&r, p.Node, view, "cancellation")
	case report.Data.Generation >= in.Record.MinGeneration:
		s.Change = resume(in, p)
	case view.Idle(assigned) && observed:
		s.Change = returnToPrevious(in, p)
	case !observed && report.Problem != nil:
		r.Block(p.Node, "node %s: %s; repair the host to complete the cancellation, or use ramctrl backup restore "+
			"--node to restore another node", p.Node, report.Problem.Text)
	}
	r.Add(s)
	return r
}

// resume returns the change that continues a restore whose cancellation came too late.
func resume(in operation.Input, p Params) *state.StateChange {
	u := in.Enter(restorePrimary)
	u.Message = fmt.Sprintf("the restore was canceled too late: node %s becomes the primary, with the restored data", p.Node)
	u.Warning = fmt.Sprintf("node %s had already replaced its data: use ramctrl backup restore to go to another "+
		"point in time; the previous data is kept beside it", p.Node)
	u.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Warning, Node: p.Node, Message: u.Message, Reason: u.Warning,
	}
	assigned := in.Record.Assignments[p.Node]
	assigned.Data.Source = state.RestoreFrom(&p.Source)
	change := operation.Reissue(assigned)
	change.Operation = u
	return change
}

// returnToPrevious returns the change that continues with the previous data in a new term.
func returnToPrevious(in operation.Input, p Params) *state.StateChange {
	rec := in.Record
	assignments := failover.DetachAll(rec)
	for i := range assignments {
		name, a := assignments[i].Node, &assignments[i]
		a.Data.Source = state.DataSource{}
		notCloned := in.Observed.Nodes[name].Report.Data.Generation < p.Previous.MinGeneration // after an earlier restore
		a.Data.KeepOldCopy = a.Data.KeepOldCopy && name != p.Previous.Primary && notCloned
		a.Data.Generation = p.Previous.Generations[name]
		if name == p.Previous.Primary {
			a.Duty = state.Primary{}.Duty()
			a.Grant.StartPermit, a.Grant.Timeline = a.Serial, p.Previous.AssignedTimeline
			if name == p.Node { // Start has cleared its sync set
				a.Settings = maps.Clone(a.Settings)
				pgconf.SetSyncSet(a.Settings, rec.Spec, p.Previous.Sync.Target())
			}
		}
	}
	u := in.Enter(rollBack)
	u.Message = fmt.Sprintf("node %s is the primary again, with the data from before the restore", p.Previous.Primary)
	u.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Warning, Node: p.Previous.Primary,
		Message: "the restore was aborted: the cluster continues with the data from before it",
		Reason:  "requested by " + p.CanceledBy,
	}
	reset := &state.ResetCluster{
		Term: rec.Term, Primary: p.Previous.Primary, MinGeneration: p.Previous.MinGeneration, Sync: p.Previous.Sync,
	}
	return &state.StateChange{Operation: u, Reset: reset, Assignments: assignments}
}
