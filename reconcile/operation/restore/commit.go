package restore

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func (p *planner) activationStep() operation.Step {
	node := p.params.Node
	s := p.step(stepActivate, node, fmt.Sprintf("replace the cluster's data, and make node %s the primary", node))
	s.Effect = operation.Effect{Kind: operation.RestoresPrimary}
	return s
}

// planCommit plans the Raft entry that makes the staged copies the cluster's data. It begins a term in which no server
// accepts writes or replicates, and discards the sync sets: the operator has agreed to lose their writes. Until start,
// the sync set blocks all commits, because the primary also starts if a later restore supersedes this one and fails.
func (p *planner) planCommit() {
	rec, params := p.Record, p.params
	if previous := liveness.MonitoredNode(rec); !hasStoppedWriting(rec, p.Observed, previous) {
		params.Unfenced = previous
	}
	if standbys := p.unseenQuorum(); params.Unfenced != "" && len(standbys) > 0 {
		p.awaitUnseenQuorum(params.Unfenced, standbys)
		return
	}
	set := failover.BlockingIfEmpty(state.SyncSet{K: failover.AllSyncCandidates(rec.Topology(), params.Node).K}, params.Node)
	reset := &state.ResetCluster{
		Term: rec.Term, Primary: params.Node, MinGeneration: rec.MinGeneration + 1, Sync: state.SyncState{Current: set},
		Grounds: state.StagedCopy, Evidence: state.DataEvidenceOf(rec, p.Observed, params.Node),
	}
	reset.DiscardSlots = fmt.Sprintf("the cluster was restored to %s", p.report(params.Node).History.Begin())
	// The new minimum must exceed the generation of every assigned or existing directory.
	for name, a := range rec.Assignments {
		present := p.Observed.Nodes[name].Report.Data.Generation
		reset.MinGeneration = max(reset.MinGeneration, a.Data.Generation+1, present+1)
	}
	assignments := failover.DetachAll(rec)
	for i := range assignments {
		a := &assignments[i]
		p.commitNode(a, reset.MinGeneration)
		if a.Data.Source.Kind == state.FromStaged {
			params.Staged = append(params.Staged, a.Node)
		}
		if a.Node == params.Node {
			a.Settings = maps.Clone(a.Settings)
			pgconf.SetSyncSet(a.Settings, set)
		}
	}
	u := p.update(activate, params)
	u.Message = "the restore is committed"
	u.Warning = p.commitWarning()
	s := p.activationStep()
	s.Change = &state.StateChange{Operation: u, Reset: reset, Assignments: assignments, Restored: &state.Restored{
		Source: params.Source, History: p.report(params.Node).History,
	}}
	p.Add(s)
}

// unseenQuorum returns the unreachable standbys that suffice to confirm the previous primary's commits, or nil if they are
// too few, or an operator has confirmed that it is stopped. They would renew its lease indefinitely (S1).
func (p *planner) unseenQuorum() []string {
	rec := p.Record
	if rec.Failover != nil && rec.Failover.OldPrimaryStopped {
		return nil
	}
	isSeen := func(name string) bool {
		_, isMember := rec.Members[name]
		return !isMember || p.Observed.Nodes[name].Reachable || name == liveness.MonitoredNode(rec)
	}
	for _, set := range rec.Sync.CurrentTerm() {
		if unseen := slices.DeleteFunc(slices.Clone(set.Members), isSeen); set.K > 0 && len(unseen) >= set.K {
			return unseen
		}
	}
	return nil
}

// awaitUnseenQuorum postpones the commit while the previous primary may commit with its standbys.
func (p *planner) awaitUnseenQuorum(previous string, standbys []string) {
	s := p.activationStep()
	s.WaitingFor = fmt.Sprintf("node %s to stop", previous)
	p.Add(s)
	mayYetReport := func(name string) bool { return !p.Observed.Nodes[name].KnownUnreachable() }
	if slices.ContainsFunc(standbys, mayYetReport) {
		return
	}
	p.Block(previous, "node %s may still commit with its unreachable standbys (%s): start ramd on these hosts, or stop "+
		"PostgreSQL on node %[1]s, run ramctrl operation cancel %[3]d and ramctrl failover --accept-data-loss "+
		"--old-primary-stopped, and restore again", previous, strings.Join(standbys, ", "), p.Operation.ID)
}

// commitNode completes the detached assignment of a node. Without a staged copy the node keeps its generation, which
// now predates the restore, so that ordinary planning clones it.
func (p *planner) commitNode(a *state.Assignment, generation uint64) {
	data := p.Observed.Nodes[a.Node].Report.Data
	isPrimary := a.Node == p.params.Node
	stillToKeep := a.Data.KeepOldCopy && data.Generation < p.Record.MinGeneration // since an earlier restore
	// If the previous primary has failed, any standby may have the only copy of its last writes (S7).
	mayHaveLastWrites := a.Node == liveness.MonitoredNode(p.Record) || !p.stoppedCleanly()
	a.Data.KeepOldCopy = isPrimary || mayHaveLastWrites || stillToKeep
	a.Data.Source = state.DataSource{}
	if a.Fenced() {
		// The previous primary returns to the ordinary task, which is empty unless a major upgrade is in progress.
		a.Task = p.Record.UpgradeTask()
	}
	// Only a clone replaces a copied data directory, because it keeps that directory.
	usesStagedCopy := p.isStaged(a.Node) && !data.Copied
	if isPrimary || usesStagedCopy {
		source := state.DataSource{Kind: state.FromStaged, Staged: p.Operation.ID, Branch: p.params.Branch}
		a.Data = state.Data{Generation: generation, Source: source, KeepOldCopy: a.Data.KeepOldCopy, MovedFrom: a.Data.MovedFrom}
	}
	if isPrimary {
		// The fence keeps its server stopped until the previous primary can no longer write; see planActivation.
		a.Duty = state.Primary{}.Duty()
		a.Task = state.Fence()
		a.Grant = state.Grant{Timeline: p.params.Timeline}
		a.StopReceiver = false
		a.Delay = 0
	}
}

// commitWarning returns the operation's warning as of the commit: the writes that may be missing or unrecoverable, the
// warnings about the restored data, and the nodes that must be cloned.
func (p *planner) commitWarning() string {
	source, end := p.params.Source, p.params.Branch.SwitchPoint
	warnings := append([]string{p.Operation.Warning}, strings.Split(p.report(p.params.Node).Warnings, "\n")...)
	if source.IncludesLatestWrites() && end < source.ArchivedUpTo {
		// The restore was to the end of the archive. This text replaces the earlier warning that it may lack writes.
		warnings[0] = fmt.Sprintf("the archive ended at LSN %s, so the restored data lacks the later writes of node %s, "+
			"which had reached LSN %s; its previous data directory is kept",
			end, liveness.MonitoredNode(p.Record), source.ArchivedUpTo)
	}
	if !source.IncludesLatestWrites() && !p.stoppedCleanly() {
		warnings = append(warnings, fmt.Sprintf("node %s did not confirm a clean shutdown, so a later restore may not "+
			"recover its last writes; the restore deletes no previous data directory", liveness.MonitoredNode(p.Record)))
	}
	for _, n := range p.dataNodes() {
		if r := p.report(n.Name); r.State == state.StagingFailed {
			warnings = append(warnings, fmt.Sprintf("node %s is cloned, because it could not stage the restored data: %s",
				n.Name, r.Error))
		}
	}
	return joinWarnings(warnings...)
}

// joinWarnings joins the warnings that are not empty.
func joinWarnings(warnings ...string) string {
	return strings.Join(slices.DeleteFunc(warnings, func(w string) bool { return w == "" }), "; also, ")
}

// swapTimeout is how long the start of the primary waits for a standby to replace its data directory.
const swapTimeout = 30 * time.Second

// hasSwapped reports whether a node's data directory has the restored data.
func (p *planner) hasSwapped(node string) bool {
	view := p.Observed.Nodes[node]
	return view.Reachable && view.Report.Data.State == pg.DirCluster && !p.Record.PredatesRestore(view.Report.Data)
}

// isAboutToSwap reports whether a node has yet to swap its directories, and is worth waiting for.
func (p *planner) isAboutToSwap(node string) bool {
	view, a := p.Observed.Nodes[node], p.Record.Assignments[node]
	fails := view.Idle(a) && view.Report.Problem != nil
	worthWaiting := !fails && !view.KnownUnreachable() && p.inPhaseFor() < swapTimeout
	return !p.hasSwapped(node) && worthWaiting
}

// planActivation waits until the nodes have replaced their data directories, and then lets the primary start.
func (p *planner) planActivation() {
	const otherwise = "or use ramctrl backup restore --node to restore another node"
	s, node := p.activationStep(), p.params.Node
	switch view := p.Observed.Nodes[node]; {
	case view.KnownUnreachable():
		s.WaitingFor = fmt.Sprintf("ramd on node %s to respond", node)
		p.Block(node, "ramd on node %s is unreachable: start it to complete the restore, %s", node, otherwise)
	case !p.hasSwapped(node):
		if problem := view.Report.Problem; problem != nil {
			p.Block(node, "node %s: %s; repair the host, %s", node, problem.Text, otherwise)
		}
	case p.previousMayWrite():
		s.WaitingFor = fmt.Sprintf("the lease of node %s to expire", p.params.Unfenced)
	case !slices.ContainsFunc(p.params.Staged, p.isAboutToSwap):
		s.Change = p.start()
	}
	p.Add(s)
}

// previousMayWrite reports whether clients may still reach the previous primary. Its writes are discarded in any case,
// so no safety rule depends on this reading of the wall clock.
func (p *planner) previousMayWrite() bool {
	previous := p.params.Unfenced
	return previous != "" && !hasStoppedWriting(p.Record, p.Observed, previous) &&
		p.inPhaseFor() < liveness.ShutdownWait(p.Record)
}

// start returns the change that begins the term of the restored primary. A standby that has not swapped stays without
// an upstream, and is cloned later.
func (p *planner) start() *state.StateChange {
	rec := p.Record
	node := p.params.Node
	set := p.firstSyncSet()
	server := rec.Assignments[node].Server
	assignments := failover.DetachAll(rec)
	for i := range assignments {
		a := &assignments[i]
		a.Data.Source = state.DataSource{}
		// After the swap, the flag would apply to the restored directory.
		a.Data.KeepOldCopy = a.Data.KeepOldCopy && !p.hasSwapped(a.Node)
		switch {
		case a.Node == node:
			a.Duty = state.Primary{}.Duty()
			a.Task = rec.UpgradeTask()
			a.PermitStart(p.Observed.Nodes[node].Report)
			a.Settings = maps.Clone(a.Settings)
			pgconf.SetSyncSet(a.Settings, set)
		case p.hasSwapped(a.Node):
			a.Duty = state.Follow{Upstream: state.UpstreamOf(a.Node, node, server.Host, server.Port)}.Duty()
		}
	}
	reset := &state.ResetCluster{
		Term: rec.Term, Primary: node, MinGeneration: rec.MinGeneration, Sync: state.SyncState{Current: set},
		Grounds: state.RestoredData, Evidence: state.DataEvidenceOf(rec, p.Observed, node),
	}
	u := p.Enter(startPrimary)
	if len(set.Members) < set.K {
		u.Warning = joinWarnings(p.Operation.Warning, "too few standbys have the restored data: until more are cloned, "+
			"commits wait or are less durable, as ramctrl status shows")
	}
	return &state.StateChange{Operation: u, Reset: reset, Assignments: assignments}
}

// firstSyncSet returns the sync set for the first commit. A server that still runs on its old data would confirm
// commits that it can never receive, so only the standbys that have swapped are members (S2). WAL witnesses are added
// only if those are too few, because the promise of an empty store does not count in a failover.
//
// The set is never weaker than the spec, and so may have fewer members than a commit needs. Ordinary planning then adds
// the clones, or applies on_standby_loss and the stand-ins of the primary's zone, and reports the reduced durability.
func (p *planner) firstSyncSet() state.SyncSet {
	rec, primary := p.Record, p.params.Node
	t := rec.Topology()
	isRestored := func(node string) bool { return p.hasSwapped(node) && !rec.ReplicationSuspended(node) }
	spanning := func(available func(string) bool) state.SyncSet {
		set, _ := failover.SyncSetAmong(t, primary, available)
		set.Members = t.SpanningMembers(primary, set.Members)
		return set
	}
	set := spanning(isRestored)
	if len(set.Members) < set.K {
		set = spanning(func(node string) bool {
			return isRestored(node) || rec.Assignments[node].HasWALStore() && p.Observed.Nodes[node].Reachable
		})
	}
	return failover.BlockingIfEmpty(set, primary)
}

// awaitPrimary waits until a primary accepts writes. Failure detection restarts or replaces one that does not.
func (p *planner) awaitPrimary() {
	node := p.Record.Primary
	if node == "" || !p.Serves(node) {
		return
	}
	u := p.Enter(rejoin)
	u.Message = fmt.Sprintf("the cluster is restored to %s, and node %s is its primary on timeline %d",
		p.params.Source.Target, node, p.Observed.Nodes[node].Report.Server.Timeline)
	if restored := p.Observed.Nodes[p.params.Node].Report.Data.Restored; restored.Backup != "" {
		u.Message += "; its data is from " + restored.String()
	}
	u.Event = &state.Event{
		Kind: state.EventRestore, Severity: state.Info, Node: node,
		Message: fmt.Sprintf("node %s has been restored and accepts writes", node),
		Reason:  "the previous data directory is kept beside the new one",
	}
	p.Update(u)
}

func (p *planner) awaitStandbys() {
	lags := func(n spec.Node) bool { return n.HasData() && !p.Serves(n.Name) }
	if !p.Busy && !slices.ContainsFunc(p.Record.Spec.Nodes, lags) {
		p.Update(p.Finish(state.OutcomeDone, ""))
	}
}
