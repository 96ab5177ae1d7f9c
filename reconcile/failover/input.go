package failover

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/readiness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// promiseTimeout is how long a failover waits for the promises of reachable standbys.
const promiseTimeout = 5 * time.Second

// SwapTimeout replaces promiseTimeout in a switchover to another site. A primary that archives WAL pads its last segment
// at shutdown, and the padding must cross the WAN. The old primary stops sending after ten seconds.
const SwapTimeout = 12 * time.Second

// UnverifiedTimeline describes state.Assignment.HasUnverifiedTimeline.
const UnverifiedTimeline = "it has followed another standby to a timeline that may come from a manual promotion"

// GatherInput collects everything that ChoosePrimary depends on. A failover must be in progress.
func GatherInput(rec *state.Record, obs state.Observed) state.FailoverInput {
	f := rec.Failover
	in := state.FailoverInput{WaitedFor: obs.Primary.PromisesRequestedFor, WaitLimit: promiseTimeout}
	in.OldPrimary = oldPrimaryOf(rec, obs)
	branching := in.OldPrimary.WAL.State == state.WALBranching
	in.OldPrimary.PromotionNotStarted = neverPromoted(rec, obs) && !branching && in.OldPrimary.Dead &&
		liveness.PromotionNotStarted(rec, obs, f.OldPrimary)
	in = in.WithTerms(rec)
	in.Transfers = endedTransfers(rec, obs)
	for _, n := range rec.DataNodes() {
		if n.Name == f.OldPrimary && branching {
			n.Priority = max(n.Priority, 1) // it would have been restarted whatever its priority
		}
		if n.Name != f.OldPrimary || neverPromoted(rec, obs) {
			in.Nodes = append(in.Nodes, candidateOf(rec, obs, n))
		}
	}
	ready := readiness.During(rec, obs, f.Kind, f.OldPrimary)
	for i, n := range in.Nodes {
		in.Nodes[i].Unready, in.Nodes[i].Unchecked = ready.Obstacles(n.Node)
		if f.Kind == state.KindSwitchover && n.Node == f.Target && rec.Passive(n.Node) && !n.Promised {
			in.WaitLimit = SwapTimeout
		}
		if f.AcceptLoss && obs.Nodes[n.Node].Running() && rec.Assignments[n.Node].Data.Spooled() {
			in.WaitLimit += in.WaitedFor // a choice without its promise would lose more than necessary
		}
	}
	if f.Site != "" {
		restrictToSite(rec, &in)
	}
	in.Nodes = append(in.Nodes, witnessCandidates(rec, obs)...)
	if branching {
		in.OldPrimary.WAL.Missing = missingForProof(rec, obs, in)
	}
	return in
}

// newCandidate returns a node's position and the properties that rank it, without its promise.
func newCandidate(rec *state.Record, n spec.Node, r state.Report) state.Candidate {
	assigned := rec.Assignments[n.Name]
	c := state.Candidate{
		Node: n.Name, Zone: n.Zone, Priority: priorityOf(rec, n), Passive: rec.Passive(n.Name),
		Removed: n.ID == 0, Spooled: assigned.Data.Spooled(), Unfit: rec.Unfit[n.Name],
		CatchingUp: assigned.Data.CatchingUp(), ColdStart: r.ColdStart(), LowDiskSpace: r.LowDiskSpace(),
		Timeline: r.Server.Timeline, LSN: r.Server.LSN, MissingSlots: rec.Slots.MissingOn(r.Server),
	}
	if fault, certain := r.StorageFault(); certain {
		c.StorageFault = fault
	} else {
		c.SuspectedFault = fault
	}
	setReplay(&c, rec, r)
	return c
}

func candidateOf(rec *state.Record, obs state.Observed, n spec.Node) state.Candidate {
	view, assigned := obs.Nodes[n.Name], rec.Assignments[n.Name]
	r := view.Report
	c := newCandidate(rec, n, r)
	usable := r.Data.State == pg.DirCluster && r.Data.SystemID == rec.SystemID && !r.Data.Rewinding &&
		!rec.PredatesRestore(r.Data) && !isPreseeded(r) && !rec.OnOldVersion(n.Name)
	unreported := AwaitingFirstReport(rec, obs, n.Name) && !rec.OnOldVersion(n.Name)
	c.Reachable = assigned.Detached() && (unreported || view.Reachable && usable && r.Problem == nil)
	detached := assigned.Detached() && assigned.Term == rec.Term && view.Freshness(assigned) == state.Current
	if detached && needsRewind(rec, view) && r.Activity == nil {
		c.Promised, c.NeedsRewind, c.IntactOldPrimary = true, true, !r.Data.Rewinding
		c.ManualPromotion, c.CatchingUp = r.ManualPromotion != nil, assigned.Data.State != state.DataComplete
		c.Timeline, c.LSN = max(r.Data.Timeline, r.Data.RecoveryTimeline), 0
		return c
	}
	switch {
	case assigned.Role() == "":
		c.NotPromisedReason = "it has no data yet"
	case rec.OnOldVersion(n.Name):
		c.NotPromisedReason = "it still has the old major version"
	case unreported:
		c.NotPromisedReason = "it has not reported to this leader yet"
	case !view.Reachable:
		c.NotPromisedReason = "its ramd does not respond"
	case rec.PredatesRestore(r.Data):
		c.NotPromisedReason = state.DataPredateRestore
	case isPreseeded(r):
		c.NotPromisedReason = "it has a pre-seeded data directory that it has not used yet"
	case !usable:
		c.NotPromisedReason = "it has no usable data directory"
	case r.Server.State == pg.ServerRunning && !r.Server.Recovery:
		c.NotPromisedReason = "its PostgreSQL is not running as a standby"
	case assigned.HasUnverifiedTimeline(r.Server):
		c.Reachable, c.NotPromisedReason = false, UnverifiedTimeline
	case assigned.AwaitsDelay(r.Server) && !r.Server.AllWALRead && !assigned.FinishesReplay():
		c.Reachable, c.NotPromisedReason = false, "it is delayed, and has not read all of its WAL yet"
	case assigned.Data.Spooled():
		c.NotPromisedReason = "it has not replayed the WAL in its spool yet"
	case assigned.FetchesWAL():
		c.NotPromisedReason = "it fetches the WAL that it lacks"
	case detached && r.HasWritten(assigned) && hasRestartedWithoutSession(assigned, r):
		c.Promised = true
	case detached && r.HasWritten(assigned) && isRestartingStuck(assigned, r):
		// No process that had an upstream is left, and the configuration files name none.
		c.Promised, c.Timeline, c.LSN = true, max(c.Timeline, r.StuckRestart.Timeline), max(c.LSN, r.StuckRestart.LSN)
		c.Replay = cmp.Or(c.Replay, state.ReplayRestarting)
		if p := r.Problem; p != nil && p.Step == state.StepStart && p.Attempts >= liveness.MaxStartAttempts {
			c.Replay = state.ReplayStuckAgain
		}
	case r.Problem != nil:
		c.NotPromisedReason = r.Problem.Text
	case r.Server.State != pg.ServerRunning && !r.Server.AwaitsSnapshot():
		c.NotPromisedReason = fmt.Sprintf("its PostgreSQL is %s", r.Server.State)
	case !detached || !r.HasLoaded(assigned) || !r.HasFinished(assigned):
		c.NotPromisedReason = "it has not disconnected from the old primary yet"
	case !r.Server.AllWALRead:
		c.NotPromisedReason = "it has not read all of its WAL yet"
	default:
		c.Promised = true
	}
	return c
}

// NotPromisedReason returns why a standby does not count as disconnected from the old primary in the failover in
// progress. It returns an empty string if it does, or if no failover is in progress.
func NotPromisedReason(rec *state.Record, obs state.Observed, node string) string {
	if rec.Failover == nil {
		return ""
	}
	c := candidateOf(rec, obs, spec.Node{Name: node})
	if c.Promised && c.CatchingUp {
		return wording.NotCaughtUp
	}
	return c.NotPromisedReason
}

// needsRewind reports whether a reachable node is a stopped previous primary. It can no longer acknowledge writes, so
// its promise counts, but it must be rewound before it can be promoted.
func needsRewind(rec *state.Record, view state.NodeView) bool {
	d := view.Report.Data
	return view.Reachable && view.Report.Server.State == pg.ServerStopped && d.State == pg.DirCluster &&
		d.SystemID == rec.SystemID && (d.WasPrimary() && !d.Copied || d.Rewinding)
}

// isPreseeded reports whether a node's data directory has been replaced with a pre-seeded one, which may lack writes
// that the node has acknowledged.
func isPreseeded(r state.Report) bool {
	return r.Data.Copied && !r.Data.Rewinding && r.Server.State == pg.ServerStopped
}
