package failover

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/failover/wording"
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
	failover := rec.Failover
	in := state.FailoverInput{WaitedFor: obs.Primary.PromisesRequestedFor, WaitLimit: promiseTimeout}
	in.OldPrimary = oldPrimaryOf(rec, obs)
	branching := in.OldPrimary.WAL.State == state.WALBranching
	remainedStandby := neverPromoted(rec, obs) && !branching && in.OldPrimary.Dead
	in.OldPrimary.PromotionNotStarted = remainedStandby && liveness.PromotionNotStarted(rec, obs, failover.OldPrimary)
	// WithTerms adds the fields that come from the cluster state: the request, the spec and the sync sets.
	in = in.WithTerms(rec)
	in.Transfers = endedTransfers(rec, obs)
	for _, n := range rec.DataNodes() {
		if n.Name == failover.OldPrimary && branching {
			n.Priority = max(n.Priority, 1) // it would have been restarted whatever its priority
		}
		// The old primary is a candidate only if it has the data directory of a standby. Its server may be stopped.
		if n.Name != failover.OldPrimary || neverPromoted(rec, obs) {
			in.Nodes = append(in.Nodes, candidateOf(rec, obs, n))
		}
	}
	ready := readiness.During(rec, obs, failover.Kind, failover.OldPrimary)
	for i, n := range in.Nodes {
		in.Nodes[i].Unready, in.Nodes[i].Unchecked = ready.Obstacles(n.Node)
		swapsSites := failover.Kind == state.KindSwitchover && n.Node == failover.Target && rec.Passive(n.Node)
		if swapsSites && !n.Promised {
			in.WaitLimit = SwapTimeout
		}
		replaysSpool := obs.Nodes[n.Node].Running() && rec.Assignments[n.Node].Data.Spooled()
		if failover.AcceptLoss && replaysSpool {
			// A choice without its promise would lose more than necessary, so the limit recedes while it replays.
			in.WaitLimit += in.WaitedFor
		}
	}
	if failover.Site != "" {
		// In a takeover, only the site's data nodes take part. The witnesses of all sites are added below.
		restrictToSite(rec, &in)
	}
	in.Nodes = append(in.Nodes, witnessCandidates(rec, obs)...)
	if branching {
		// These are the unseen nodes that could have an acknowledged write which the old primary lacks.
		in.OldPrimary.WAL.Missing = missingForProof(rec, obs, in)
	}
	return in
}

// newCandidate returns a node's position and the properties that rank it, without its promise.
func newCandidate(rec *state.Record, n spec.Node, r state.Report) state.Candidate {
	assigned := rec.Assignments[n.Name]
	// Record.DataNodes gives a node that is no longer in the spec the ID zero.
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

// candidateOf returns a data node as a candidate, with its promise or the reason why it has given none. S2 depends on
// this function, because promotion.Verify trusts every promise.
func candidateOf(rec *state.Record, obs state.Observed, n spec.Node) state.Candidate {
	view := obs.Nodes[n.Name]
	assigned := rec.Assignments[n.Name]
	report := view.Report
	candidate := newCandidate(rec, n, report)
	hasClusterData := report.Data.State == pg.DirCluster && report.Data.SystemID == rec.SystemID && !report.Data.Rewinding
	outdated := rec.PredatesRestore(report.Data) || rec.OnOldVersion(n.Name)
	usable := hasClusterData && !outdated && !isCopied(report)
	unreported := AwaitingFirstReport(rec, obs, n.Name) && !rec.OnOldVersion(n.Name)
	works := view.Reachable && usable && report.Problem == nil
	// The failover waits for reachable nodes, so a node counts until it has had time to report to a new leader.
	candidate.Reachable = assigned.Detached() && (unreported || works)

	// After an observation under an earlier assignment, the node may have received more WAL.
	detached := assigned.Detached() && assigned.Term == rec.Term && view.Freshness(assigned) == state.Current
	if detached && needsRewind(rec, view) && report.Activity == nil {
		candidate.CatchingUp = assigned.Data.State != state.DataComplete
		return awaitingRepair(candidate, report)
	}
	switch {
	case assigned.Role() == "":
		candidate.NotPromisedReason = "it has no data yet"
	case rec.OnOldVersion(n.Name):
		candidate.NotPromisedReason = "it still has the old major version"
	case unreported:
		candidate.NotPromisedReason = "it has not reported to this leader yet"
	case !view.Reachable:
		candidate.NotPromisedReason = "its ramd does not respond"
	case rec.PredatesRestore(report.Data):
		candidate.NotPromisedReason = state.DataPredateRestore
	case isCopied(report):
		candidate.NotPromisedReason = "its data directory is a copy that ramd did not create"
	case !usable:
		candidate.NotPromisedReason = "it has no usable data directory"
	case report.Server.State == pg.ServerRunning && !report.Server.Recovery:
		candidate.NotPromisedReason = "its PostgreSQL is not running as a standby"
	case UnverifiedReason(rec, assigned, report) != "":
		candidate.Reachable = candidate.Reachable && mayPromiseAfterAll(rec, assigned, report)
		candidate.NotPromisedReason = UnverifiedReason(rec, assigned, report)
	case assigned.AwaitsDelay(report.Server) && !report.Server.AllWALRead && !assigned.FinishesReplay():
		candidate.Reachable = false // no promise will come soon, so the failover must not wait for one
		candidate.NotPromisedReason = "it is delayed, and has not read all of its WAL yet"
	case assigned.Data.Spooled():
		candidate.NotPromisedReason = "it has not replayed the WAL in its spool yet"
	case assigned.FetchesWAL():
		candidate.NotPromisedReason = "it fetches the WAL that it lacks"
	case detached && report.HasWritten(assigned) && hasRestartedWithoutSession(assigned, report):
		// It accepts no connections, so it was disconnected by a restart with files that name no upstream.
		candidate.Promised = true
	case detached && report.HasWritten(assigned) && isRestartingStuck(assigned, report):
		// No process that had an upstream is left, and the configuration files name none.
		candidate.Promised = true
		candidate.Timeline = max(candidate.Timeline, report.StuckRestart.Timeline)
		candidate.LSN = max(candidate.LSN, report.StuckRestart.LSN)
		candidate.Replay = cmp.Or(candidate.Replay, state.ReplayRestarting)
		if p := report.Problem; p != nil && p.Step == state.StepStart && p.Attempts >= liveness.MaxStartAttempts {
			candidate.Replay = state.ReplayStuckAgain
		}
	case report.Problem != nil:
		candidate.NotPromisedReason = report.Problem.Text
	case report.Server.State != pg.ServerRunning && !report.Server.AwaitsSnapshot():
		candidate.NotPromisedReason = fmt.Sprintf("its PostgreSQL is %s", report.Server.State)
	case !detached || !report.HasLoaded(assigned) || !report.HasFinished(assigned):
		candidate.NotPromisedReason = "it has not disconnected from the old primary yet"
	case !report.Server.AllWALRead:
		// Until then, its position may be lower than one that it has confirmed.
		candidate.NotPromisedReason = "it has not read all of its WAL yet"
	default:
		candidate.Promised = true
	}
	if report.Data.Standing != pg.WALProven && !candidate.Promised {
		// Its position must not make it a follower of the new primary, or a member of the first sync set.
		candidate.Timeline, candidate.LSN = 0, 0
	}
	return withoutForeignTimeline(rec, candidate)
}

// withoutForeignTimeline returns n, unless it is a standby that has promised on a timeline which the cluster never had.
// That is evidence of divergence, and not of being ahead (S11), so its WAL then cannot be used.
func withoutForeignTimeline(rec *state.Record, n state.Candidate) state.Candidate {
	if !n.Promised || n.NeedsRewind || !rec.NeverHad(n.Timeline) {
		return n
	}
	if rec.Assignments[n.Node].KeepsOwnHistory() {
		return n // an operator has chosen that timeline
	}
	n.NeedsRewind = true
	n.ReceivedUpTo = max(n.LSN, n.DamagedUpTo)
	n.LSN = 0
	return n
}

// awaitingRepair returns the candidate for a stopped server that must pass rejoin.Verify before it starts. It confirms
// no commits, which counts as a promise, but its WAL cannot be used.
func awaitingRepair(n state.Candidate, r state.Report) state.Candidate {
	n.Promised = true
	n.NeedsRewind = true
	n.IntactOldPrimary = !r.Data.Rewinding
	n.ManualPromotion = r.ManualPromotion != nil
	n.Timeline = max(r.Data.Timeline, r.Data.RecoveryTimeline)
	n.LSN = 0
	if r.Data.Standing == pg.WALUnproven {
		// In a prediction, the server may still be running.
		n.ReceivedUpTo = cmp.Or(r.Data.ReceivedUpTo, r.Server.LSN)
	}
	return n
}

// UnverifiedReason returns why the WAL of a running standby is not known to lie within the cluster's history (S11), or
// an empty string. Such a standby is no candidate, however far ahead it appears.
func UnverifiedReason(rec *state.Record, a state.Assignment, r state.Report) string {
	// No primary is left to compare pending WAL with, so only an operator can choose it.
	requested := rec.Failover != nil && rec.Failover.AcceptLoss && rec.Failover.Target == a.Node
	switch {
	case r.Data.Standing == pg.WALUnproven:
		return state.UnprovenWAL
	case a.HasUnverifiedTimeline(r.Server):
		return UnverifiedTimeline
	case r.Data.Standing == pg.WALPending && !requested:
		return state.UnprovenWAL
	}
	return ""
}

// mayPromiseAfterAll reports whether a failover should wait for a standby that has an UnverifiedReason.
func mayPromiseAfterAll(rec *state.Record, a state.Assignment, r state.Report) bool {
	if r.Data.Standing == pg.WALUnproven {
		return true // its agent is about to stop the server, which counts as a promise
	}
	// The shutdown checkpoint of a switchover is pending only until the standby has applied its assignment.
	return r.Data.Standing == pg.WALPending && rec.Failover.Kind == state.KindSwitchover && !r.HasFinished(a)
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

// needsRewind reports whether a reachable node has a stopped server that has run as a primary, or may have. It can no
// longer acknowledge writes, so its promise counts, but it must be repaired before it can be promoted.
func needsRewind(rec *state.Record, view state.NodeView) bool {
	data := view.Report.Data
	stopped := view.Reachable && view.Report.Server.State == pg.ServerStopped
	hasClusterData := data.State == pg.DirCluster && data.SystemID == rec.SystemID
	// A copy of a primary only has that primary's control file.
	ranAsPrimary := data.WasPrimary() && !data.Copied
	return stopped && hasClusterData && (ranAsPrimary || data.Rewinding || data.Standing == pg.WALUnproven)
}

// isCopied reports whether a node's data directory has been replaced with a copied one, which may lack writes
// that the node has acknowledged.
func isCopied(r state.Report) bool {
	return r.Data.Copied && !r.Data.Rewinding && r.Server.State == pg.ServerStopped
}
