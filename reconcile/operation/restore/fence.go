package restore

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
)

// shutdownTimeout is how long a restore waits for a shutdown of the primary that makes no progress. The guard escalates
// the shutdown earlier, unless the host hangs.
const shutdownTimeout = 2 * time.Minute

// needsFence reports whether a node may accept writes. In a failover none may.
func (p *planner) needsFence() bool {
	a := p.Record.Assignments[p.Record.Primary]
	return a.Role() == state.RolePrimary && !a.Fenced()
}

func (p *planner) fenceStep() operation.Step {
	node := liveness.MonitoredNode(p.Record)
	s := p.step(stepFence, node, fmt.Sprintf("stop PostgreSQL on node %s", node))
	s.Effect = operation.Effect{Kind: operation.RestoresPrimary}
	return s
}

// planFence stops the primary. The term, the sync sets and all data stay as they are.
func (p *planner) planFence() {
	s := p.fenceStep()
	s.Change = &state.StateChange{}
	if a := p.Record.Assignments[p.Record.Primary]; p.needsFence() {
		a.Task = state.Fence()
		s.Change = operation.Reissue(a)
	}
	s.Change.Operation = p.Enter(stopWrites)
	s.Change.Operation.Interrupts = p.isOffline() // the primary must be stopped again
	p.Add(s)
}

// hasStoppedWriting reports whether the server of a previous primary has exited, and will not start as a primary. The
// archiver is among its last processes.
func hasStoppedWriting(rec *state.Record, obs state.Observed, node string) bool {
	view, a := obs.Nodes[node], rec.Assignments[node]
	if view.Freshness(a) != state.Current {
		// An observation from before the current assignment proves nothing.
		return false
	}
	stopped := view.Report.Server.State == pg.ServerStopped
	if a.Role() == state.RolePrimary {
		return stopped && a.Fenced()
	}
	return stopped || view.Report.Server.Recovery
}

// stoppedCleanly reports whether the previous primary has stopped with a shutdown checkpoint.
func (p *planner) stoppedCleanly() bool {
	node := liveness.MonitoredNode(p.Record)
	return hasStoppedWriting(p.Record, p.Observed, node) && p.Observed.Nodes[node].Report.Data.ControlState == "shut down"
}

// awaitFence continues when the primary has stopped, is unreachable, or makes no progress. It commits the restore if
// the copies are staged, and otherwise continues to stage them with writes stopped.
func (p *planner) awaitFence() {
	s := p.fenceStep()
	view, stopped := p.Observed.Nodes[s.Node], hasStoppedWriting(p.Record, p.Observed, s.Node)
	stalled := p.inPhaseFor() >= shutdownTimeout && !view.ProgressedWithin(shutdownTimeout)
	if !stopped && !view.KnownUnreachable() && !stalled {
		p.Add(s)
		return
	}
	if p.readyToCommit() {
		p.planCommit()
		return
	}
	p.addStagingSteps()
	params := p.params
	data := view.Report.Data
	warning := ""
	switch {
	case !params.Source.IncludesLatestWrites():
		// The target is fixed, and does not depend on the primary's last WAL.
	case p.stoppedCleanly():
		// PostgreSQL switches to a new segment before its shutdown checkpoint, so the earlier segments have all commits,
		// and the last is never archived.
		params.Source.ArchivedUpTo = data.Checkpoint - data.Checkpoint%pg.LSN(cmp.Or(data.SegmentSize, 1))
	default:
		warning = fmt.Sprintf("node %s did not confirm a clean shutdown, so the archive may lack its last writes; "+
			"its data directory is kept", s.Node)
	}
	p.Update(p.update(stageOffline, params))
	p.Change.Operation.Warning = warning
}
