package switchover

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// prewarmLimit is the longest time for which a switchover waits for a warm cache. It is well within Grace.
const prewarmLimit = 2 * time.Minute

// Prewarms reports whether a node loads the primary's hot blocks. A failover chooses by WAL position, so every standby
// that may be promoted loads them. awaited is set if a switchover waits for the node, which may be in a passive site.
func Prewarms(rec *state.Record, node string, server pg.Server, awaited bool) bool {
	a := rec.Assignments[node]
	switch {
	case rec.Spec == nil, !rec.Spec.Failover.Prewarms(), rec.Pause != nil:
		return false
	case rec.Primary == "", a.Duty.Kind != state.DutyFollow, !server.IsStandby():
		return false // in a failover, replay needs the disk
	case !nodeplan.InService(a), !nodeplan.InService(rec.Assignments[rec.Primary]):
		// An adoption, a release, a restore or an upgrade is working on one of the two servers.
		return false
	case awaited:
		return true
	}
	n, inSpec := rec.Spec.Node(node)
	return inSpec && rec.Topology().MayPromote(n) && state.WorthPrewarming(server)
}

// firstPhase returns the phase in which a switchover that is due begins.
func firstPhase(rec *state.Record, obs state.Observed) state.Phase {
	primary := obs.Nodes[rec.Primary]
	if rec.Spec.Failover.Prewarms() && primary.Running() && state.WorthPrewarming(primary.Report.Server) {
		return prewarm
	}
	return prepare
}

// AwaitingCache returns the ID of the latest switchover that waits for a node to load the primary's hot blocks, or zero.
// A switchover without a target waits for every node that it could choose.
func AwaitingCache(rec *state.Record, node string) (id uint64) {
	for _, kind := range []state.OperationKind{Name, ScheduledName} {
		op := rec.ActiveOperation(kind)
		if op == nil || op.Phase.Name != prewarm.Name {
			continue
		}
		to := operation.Params[Params](*op).To
		n, inSpec := rec.Spec.Node(node)
		mayBeChosen := to == "" && inSpec && rec.Topology().MayPromote(n)
		if to == node || mayBeChosen {
			id = max(id, op.ID)
		}
	}
	return id
}

// planPrewarming waits until the possible successors have loaded all the primary's hot blocks that they can, for at
// most prewarmLimit. It plans one step for each node that is still loading, and enters the phase prepare once there is
// none. This phase never fails a switchover: the next phase decides whether the switchover is still possible.
func planPrewarming(in operation.Input) (r operation.Result) {
	rec := in.Record
	id := in.Operation.ID
	var warning string
	timedOut := in.Observed.Now.Sub(phaseBegan(in)) >= prewarmLimit
	for _, n := range rec.Spec.Nodes {
		view := in.Observed.Nodes[n.Name]
		cache := view.Report.Cache
		const awaited = true // the node then loads the blocks even in a passive site
		loads := view.Reachable && Prewarms(rec, n.Name, view.Report.Server, awaited)
		switch {
		case AwaitingCache(rec, n.Name) != id:
			// This switchover cannot choose the node, or a later switchover waits for it.
		case !loads:
			// The node loads no blocks, so a wait would not help.
		case cache.Finished() == id:
			// The node has ended its loading for this switchover.
			if cache.Problem != "" {
				warning = fmt.Sprintf("queries on node %s may be slow at first: %s", n.Name, cache)
			}
		case timedOut:
			warning = fmt.Sprintf("queries on node %s may be slow at first: its cache was not warm after %s",
				n.Name, spec.Duration(prewarmLimit))
		default:
			r.Add(operation.Step{
				ID: state.StepPrewarm.ID(n.Name), Kind: state.StepPrewarm, Node: n.Name,
				Summary: "load the primary's hot blocks on node " + n.Name, Reason: "it may become the primary",
			})
		}
	}
	if len(r.Steps) == 0 {
		u := in.Enter(prepare)
		u.Warning = warning
		// The phase is then shown as not completed.
		u.Interrupts = warning != ""
		r.Update(u)
	}
	return r
}
