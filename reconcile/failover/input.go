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
	oldIsStandby := neverPromoted(rec, obs)
	// A branching old primary is a standby too, but only in order to begin a new timeline. An old primary that was
	// never promoted counts as Dead once it has stopped, or has disconnected like the other standbys.
	if oldIsStandby && !branching && in.OldPrimary.Dead {
		in.OldPrimary.PromotionNotStarted = liveness.PromotionNotStarted(rec, obs, failover.OldPrimary)
	}
	// WithTerms adds the fields that come from the cluster state: the request, the spec and the sync sets.
	in = in.WithTerms(rec)
	in.Transfers = endedTransfers(rec, obs)
	for _, n := range rec.DataNodes() {
		if n.Name == failover.OldPrimary {
			if !oldIsStandby {
				continue // only the data directory of a standby can be promoted
			}
			if branching {
				n.Priority = max(n.Priority, 1) // the old primary would have been restarted whatever its priority
			}
		}
		in.Nodes = append(in.Nodes, candidateOf(rec, obs, n))
	}
	ready := readiness.During(rec, obs, failover.Kind, failover.OldPrimary)
	for i, n := range in.Nodes {
		// These are a failed and a missing check of what a primary needs. Both only break ties.
		in.Nodes[i].Unready, in.Nodes[i].Unchecked = ready.Obstacles(n.Node)
		isSwitchoverTarget := failover.Kind == state.KindSwitchover && n.Node == failover.Target
		if isSwitchoverTarget && rec.Passive(n.Node) && !n.Promised {
			// The target is in another site, so the old primary's last WAL must cross the WAN.
			in.WaitLimit = SwapTimeout
		}
		// A spool is WAL that the node's ramd has confirmed, but its server has yet to replay. The node promises
		// (reports the final end of its WAL) only after that replay.
		replaysSpool := obs.Nodes[n.Node].Running() && rec.Assignments[n.Node].Data.Spooled()
		if failover.AcceptLoss && replaysSpool {
			// A choice without this node's promise would lose more than necessary. Adding the time that has passed
			// keeps the limit from being reached while the node replays.
			in.WaitLimit += in.WaitedFor
		}
	}
	if failover.Site != "" {
		// In a takeover, only the site's data nodes take part. The witnesses of all sites are added below.
		restrictToSite(rec, &in)
	}
	in.Nodes = append(in.Nodes, witnessCandidates(rec, obs)...)
	if branching {
		// Missing names the unseen nodes that could have an acknowledged write which the old primary lacks.
		in.OldPrimary.WAL.Missing = missingForProof(rec, obs, in)
	}
	return in
}

// newCandidate returns a candidate with a node's position and the properties that rank the node. It does not determine
// whether the node has promised.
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

// candidateOf returns a data node as a candidate, with its promise or the reason why it has given none. A node has
// promised if it can receive no more WAL from the old primary, even after a restart, and the end of its WAL is known.
// No acknowledged write is lost (S2) only if this function is right, because promotion.Verify trusts every promise.
func candidateOf(rec *state.Record, obs state.Observed, n spec.Node) state.Candidate {
	view := obs.Nodes[n.Name]
	assigned := rec.Assignments[n.Name]
	report := view.Report
	candidate := newCandidate(rec, n, report)
	unreported := AwaitingFirstReport(rec, obs, n.Name) && !rec.OnOldVersion(n.Name)
	usable := hasUsableData(rec, n.Name, report)
	// The failover waits for the promises of the candidates that are Reachable. Only a node that is assigned to detach
	// will give one.
	if assigned.Detached() {
		works := view.Reachable && usable && report.Problem == nil
		// A node also counts until it has had time to report to a new leader.
		candidate.Reachable = works || unreported
	}

	detached := observedWhileDetached(rec, assigned, view)
	if detached && needsRewind(rec, view) && report.Activity == nil {
		// The server is stopped and must be repaired, and no action of its agent is about to start it. It confirms no
		// commits, which counts as a promise.
		candidate.CatchingUp = assigned.Data.State != state.DataComplete
		return awaitingRepair(candidate, report)
	}
	// Once the configuration files name no upstream, no restart of the server can reconnect it.
	filesHaveNoUpstream := detached && report.HasWritten(assigned)
	switch {
	// The node has no data that could take part, or its state is unknown.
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
		// The copy may lack writes that the node has acknowledged.
		candidate.NotPromisedReason = "its data directory is a copy that ramd did not create"
	case !usable:
		candidate.NotPromisedReason = "it has no usable data directory"

	// The end of the node's WAL cannot be trusted, or is not final.
	case report.Server.State == pg.ServerRunning && !report.Server.Recovery:
		candidate.NotPromisedReason = "its PostgreSQL is not running as a standby"
	case UnverifiedReason(rec, assigned, report) != "":
		candidate.Reachable = candidate.Reachable && mayPromiseAfterAll(rec, assigned, report)
		candidate.NotPromisedReason = UnverifiedReason(rec, assigned, report)
	case assigned.AwaitsDelay(report.Server) && !report.Server.AllWALRead && !assigned.FinishesReplay():
		candidate.Reachable = false // no promise will come soon, so the failover must not wait for one
		candidate.NotPromisedReason = "it is delayed, and has not read all of its WAL yet"
	case assigned.Data.Spooled():
		// The node's ramd has confirmed WAL that the server's position does not include yet.
		candidate.NotPromisedReason = "it has not replayed the WAL in its spool yet"
	case assigned.FetchesWAL():
		candidate.NotPromisedReason = "it fetches the WAL that it lacks"

	// The agent has killed the server in order to detach it. No process that had an upstream is left, which is a
	// promise.
	case filesHaveNoUpstream && hasRestartedWithoutSession(assigned, report):
		// The server accepts no connections, so the agent had no other way to disconnect it.
		candidate.Promised = true
	case filesHaveNoUpstream && isRestartingStuck(assigned, report):
		// The server's replay was stuck.
		candidate = promisedByKill(candidate, report)

	// The usual promise comes from a running standby that has applied its assignment, and has read all of its WAL.
	case report.Problem != nil:
		candidate.NotPromisedReason = report.Problem.Text
	case report.Server.State != pg.ServerRunning && !report.Server.AwaitsSnapshot():
		candidate.NotPromisedReason = fmt.Sprintf("its PostgreSQL is %s", report.Server.State)
	case !detached || !report.HasLoaded(assigned) || !report.HasFinished(assigned):
		candidate.NotPromisedReason = "it has not disconnected from the old primary yet"
	case !report.Server.AllWALRead:
		// Until the server has read all of its WAL, it may report a lower position than one that it has confirmed.
		candidate.NotPromisedReason = "it has not read all of its WAL yet"
	default:
		candidate.Promised = true
	}
	if report.Data.Standing != pg.WALProven && !candidate.Promised {
		// The node's WAL may not be the cluster's (S11). Its position must therefore not make the node a follower of
		// the new primary, or a member of the first sync set.
		candidate.Timeline, candidate.LSN = 0, 0
	}
	return withoutForeignTimeline(rec, candidate)
}

// hasUsableData reports whether a node's data directory can take part in a failover.
func hasUsableData(rec *state.Record, node string, r state.Report) bool {
	switch {
	case !isClusterData(rec, r.Data):
		return false
	case r.Data.Rewinding:
		return false // pg_rewind has begun to change the directory, and has not finished
	case rec.PredatesRestore(r.Data), rec.OnOldVersion(node):
		return false // a restore or a major upgrade has replaced the cluster's data since
	}
	return !isCopied(r)
}

// observedWhileDetached reports whether a node is assigned to have no upstream in the current term, and its latest
// observation began under that assignment. After an observation under an earlier assignment, the node may have received
// more WAL.
func observedWhileDetached(rec *state.Record, assigned state.Assignment, view state.NodeView) bool {
	return assigned.Detached() && assigned.Term == rec.Term && view.Freshness(assigned) == state.Current
}

// promisedByKill returns the candidate for a standby that its agent has killed because its replay was stuck. The server
// may not run again yet, so the end of its WAL comes from the agent's record of the kill.
func promisedByKill(n state.Candidate, r state.Report) state.Candidate {
	n.Promised = true
	n.Timeline = max(n.Timeline, r.StuckRestart.Timeline)
	n.LSN = max(n.LSN, r.StuckRestart.LSN)
	n.Replay = cmp.Or(n.Replay, state.ReplayRestarting)
	failsToStart := r.Problem != nil && r.Problem.Step == state.StepStart
	if failsToStart && r.Problem.Attempts >= liveness.MaxStartAttempts {
		// The promise still holds, but a server that does not start cannot be chosen.
		n.Replay = state.ReplayStuckAgain
	}
	return n
}

// withoutForeignTimeline marks the WAL of a standby as unusable if the standby has promised on a timeline that the
// cluster never had. Such a timeline is evidence of divergence, and not of being ahead (S11). Any other candidate is
// returned unchanged.
func withoutForeignTimeline(rec *state.Record, n state.Candidate) state.Candidate {
	isPromisedStandby := n.Promised && !n.NeedsRewind
	if !isPromisedStandby {
		return n
	}
	if !rec.NeverHad(n.Timeline) {
		return n // the timeline may be one of the cluster's
	}
	if rec.Assignments[n.Node].KeepsOwnHistory() {
		return n // an operator has chosen that timeline
	}
	// The promise still counts, but the node cannot be chosen. Its position only bounds what it may have confirmed.
	n.NeedsRewind = true
	n.ReceivedUpTo = max(n.LSN, n.DamagedUpTo)
	n.LSN = 0
	return n
}

// awaitingRepair returns the candidate for a stopped server, such as a previous primary, whose WAL must be compared
// with the next primary's (rejoin.Verify) before it starts. Such a server confirms no commits, which counts as a
// promise, but its WAL cannot be used.
func awaitingRepair(n state.Candidate, r state.Report) state.Candidate {
	n.Promised = true
	n.NeedsRewind = true
	n.IntactOldPrimary = !r.Data.Rewinding
	n.ManualPromotion = r.ManualPromotion != nil
	n.Timeline = max(r.Data.Timeline, r.Data.RecoveryTimeline)
	n.LSN = 0
	if r.Data.Standing == pg.WALUnproven {
		// A server that ram did not control may have written to the directory. ReceivedUpTo bounds the commits that the
		// node may have confirmed. In a prediction, the server may still be running.
		n.ReceivedUpTo = cmp.Or(r.Data.ReceivedUpTo, r.Server.LSN)
	}
	return n
}

// UnverifiedReason returns why the WAL of a running standby is not known to lie within the cluster's history (S11), or
// an empty string. Such a standby is no candidate, however far ahead it appears.
func UnverifiedReason(rec *state.Record, a state.Assignment, r state.Report) string {
	// The WAL of a cascading standby is pending until it has been compared with the primary's. In a failover no primary
	// is left for that, so only an operator can choose such a standby.
	requested := rec.Failover != nil && rec.Failover.AcceptLoss && rec.Failover.Target == a.Node
	switch {
	case r.Data.Standing == pg.WALUnproven:
		// A server that ram did not control may have written to the data directory.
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
	switch r.Data.Standing {
	case pg.WALUnproven:
		return true // the agent is about to stop the server, which counts as a promise
	case pg.WALPending:
		// The shutdown checkpoint of a switchover is pending only until the standby has applied its assignment.
		return rec.Failover.Kind == state.KindSwitchover && !r.HasFinished(a)
	}
	return false
}

// NotPromisedReason returns why a standby does not count as disconnected from the old primary in the failover in
// progress. The result is empty if the standby counts as disconnected, or if no failover is in progress.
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

// needsRewind reports whether a reachable node has a stopped server that has run as a primary, or may have. Such a
// server can no longer acknowledge writes, so its promise counts, but it must be repaired before it can be promoted.
func needsRewind(rec *state.Record, view state.NodeView) bool {
	stopped := view.Reachable && view.Report.Server.State == pg.ServerStopped
	if !stopped {
		return false
	}
	data := view.Report.Data
	switch {
	case !isClusterData(rec, data):
		return false
	case data.Rewinding:
		return true // a rewind has begun, and has not finished
	case data.Standing == pg.WALUnproven:
		// A server that ram did not control may have written to the directory (S11).
		return true
	}
	// A copy of a primary has that primary's control file, but has not run as a primary itself.
	return data.WasPrimary() && !data.Copied
}

// isCopied reports whether a node's data directory has been replaced with a copied one, which may lack writes
// that the node has acknowledged.
func isCopied(r state.Report) bool {
	return r.Data.Copied && !r.Data.Rewinding && r.Server.State == pg.ServerStopped
}
