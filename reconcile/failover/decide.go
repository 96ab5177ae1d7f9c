package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/failover/wording"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// NextAction is the leader's next action to keep or restore a working primary. At most one of Begin, Complete, Evict,
// Restart and Spools is set. The zero NextAction does nothing.
type NextAction struct {
	// Begin begins a failover, or changes the one that is in progress.
	Begin *state.BeginFailover
	// Complete completes a failover with the chosen primary.
	Complete *state.CompleteFailover
	// Evict begins a switchover from a primary that is no longer in the spec, has a full disk or poor network paths, or
	// has lost the endpoint. If the switchover fails, the leader retries with backoff.
	Evict *state.BeginFailover
	// Urgent is set if Evict cannot wait for client transactions.
	Urgent bool
	// Restart restarts the primary's server in the same term.
	Restart *state.StateChange
	// Spools seals or ends the spools of standbys.
	Spools *state.StateChange
	// ProbePrimary is set if other nodes should probe the primary's PostgreSQL.
	ProbePrimary bool
	// RevokeLeases is set if the voters should stop renewing leases of earlier terms.
	RevokeLeases bool
	// WaitingFor is the reason why there is no working primary and no action is possible yet.
	WaitingFor string
	// Recovering is set if the next primary is fetching or replaying WAL. The wait may be long, but needs no operator.
	Recovering bool
}

// Decide returns the next action. The leader calls Decide whenever it has observed something new.
func Decide(rec *state.Record, obs state.Observed) NextAction {
	initialized := rec.Spec != nil && rec.SystemID != 0
	if !initialized {
		return NextAction{}
	}
	if !rec.Admits(state.ToChange) {
		return NextAction{} // the cluster is paused
	}
	abandoned := abandonSwitchover(rec, obs)
	if spools := advanceSpools(rec, obs); spools != nil {
		// A spool is WAL that a standby's ramd has received in place of PostgreSQL. Spools come before a failover,
		// because such a standby cannot take part in the choice until its spool has ended.
		return NextAction{Spools: spools}
	}
	if !rec.Admits(state.ToFailOver) {
		// An operation such as a restore controls the primary, and forbids failovers.
		if rec.Failover != nil && rec.Upgrade != nil {
			// The rollback of a major upgrade holds this failover, but needs the old primary to be fenced. If the agent
			// of that primary cannot be reached, its lease must expire.
			return NextAction{RevokeLeases: !obs.Nodes[rec.Failover.OldPrimary].Reachable}
		}
		// A release, in which ram hands the servers over to another manager, is the exception: checkPrimary still
		// restarts its primary.
		if !rec.Releasing() {
			// The leader only renews the permission to start the primary, if a restart of ramd has invalidated the one
			// that the operation gave.
			return renewPermit(rec, obs)
		}
	}
	switch {
	case rec.Failover == nil:
		return checkPrimary(rec, obs)
	case abandoned != nil:
		// The switchover has waited too long over poor network paths, and continues as a failover.
		return NextAction{Begin: abandoned}
	case rec.Failover.Phase == state.PhaseDrain:
		// The old primary of a switchover is shutting down cleanly.
		return awaitShutdown(rec, obs)
	case rec.Failover.Phase == state.PhaseTransfer:
		// The next primary is fetching WAL that it lacks.
		return continueTransfer(rec, obs)
	}
	return continueChoice(rec, obs)
}

// continueChoice decides the next action in state.PhaseChoose. It completes the failover if ChoosePrimary chooses a
// node. Otherwise it assigns the preparation that the choice requires, or waits.
func continueChoice(rec *state.Record, obs state.Observed) NextAction {
	in := GatherInput(rec, obs)
	decision := ChoosePrimary(in)
	if previous := decision.PromoteDiverged; previous != "" && !startsWithoutRewind(rec, obs, previous) {
		// A previous primary is to take part with its own data, and is not yet assigned to do so.
		return NextAction{Begin: promoteDiverged(rec, obs, in, decision)}
	}
	if recipient := decision.Transfer.To; recipient != "" {
		// The next primary must first fetch WAL from another node or the archive.
		if !obs.Nodes[recipient].RunsAsStandby() {
			// The recipient has promised, but fetches nothing until its server runs again.
			return NextAction{WaitingFor: decision.Reason, RevokeLeases: !in.OldPrimary.Dead}
		}
		return NextAction{Begin: beginTransfer(rec, decision.Transfer)}
	}
	replaying := decision.AwaitReplay
	if replaying != "" && !rec.Assignments[replaying].FinishesReplay() {
		// The next primary has WAL left to replay, and is not yet assigned to suspend a pause or delay.
		return NextAction{Begin: requestReplay(rec, replaying)}
	}
	if decision.Chosen == "" {
		// While the old primary may still commit, the voters stop renewing its lease, so that the lease expires during
		// the wait.
		oldMayCommit := !in.OldPrimary.Dead && !in.OldPrimary.ShutDownCleanly
		// Candidate.Replay is empty unless the replay is stuck. A replay that advances needs no operator.
		replayWorks := replaying != "" && candidateNamed(in, replaying).Replay == ""
		return NextAction{WaitingFor: decision.Reason, RevokeLeases: oldMayCommit, Recovering: replayWorks}
	}
	if late := latePromise(rec, obs, in, decision.Chosen); late != "" {
		// A brief wait lets the late standby follow the new primary, and confirm its commits, from the start.
		return NextAction{WaitingFor: "node " + late + " is about to disconnect from the old primary"}
	}
	return NextAction{Complete: complete(rec, obs, in, decision)}
}

// checkPrimary decides the next action while no failover is in progress. A primary that has failed is replaced if a
// standby could be promoted, or is restarted if it has stopped; restartOrReplace decides when both are possible. A
// primary that has not failed may be replaced too; see replaceRunningPrimary.
func checkPrimary(rec *state.Record, obs state.Observed) NextAction {
	assigned := rec.Assignments[rec.Primary]
	if assigned.Role() != state.RolePrimary {
		return NextAction{}
	}
	if assigned.Release() != nil && obs.Nodes[rec.Primary].Report.ReleasedTo != "" {
		// The server has been handed over to another manager.
		return NextAction{}
	}
	// failure is empty unless the primary has failed. dead is set if its agent confirms that the server has stopped.
	failure, dead := liveness.PrimaryFailure(rec, obs)
	restartable := dead && hasIntactData(rec, obs)
	if rec.Releasing() {
		// ram is handing the servers over to another manager, so there is no automatic failover.
		return whileReleasing(rec, obs, failure, restartable)
	}
	// An adopted primary that has stopped in favor of a standby has not failed.
	if next := replaceAdoptedPrimary(rec, obs); next != (NextAction{}) {
		return next
	}
	sendsHeartbeats := obs.Primary.SinceContact <= rec.Spec.Failover.Detect.Std()
	if obs.Primary.StandbysStalled && sendsHeartbeats && !dead {
		// The primary is slow, but no standby completes a test write and responds to a new session either. A failover
		// could not complete before the standbys respond, and would then kill a primary that works again.
		next := NextAction{ProbePrimary: liveness.ShouldProbe(rec, obs)}
		if failure != "" {
			next.WaitingFor = failure + "; the standbys do not respond either: check the storage and the load of the hosts"
		}
		return next
	}
	if failure == "" {
		next := replaceRunningPrimary(rec, obs)
		next.ProbePrimary = liveness.ShouldProbe(rec, obs)
		return next
	}
	if restartable {
		return restartOrReplace(rec, obs, failure)
	}
	return replacePrimary(rec, obs, failure, dead)
}

// replaceRunningPrimary decides whether a primary that has not failed must be replaced nevertheless.
func replaceRunningPrimary(rec *state.Record, obs state.Observed) NextAction {
	if next := restoreProgress(rec, obs); next != (NextAction{}) {
		return next
	}
	if evict := leaveFullDisk(rec, obs); evict != nil {
		return NextAction{Evict: evict, Urgent: true} // PostgreSQL is about to stop for lack of space
	}
	return NextAction{Evict: cmp.Or(leaveLostEndpoint(rec, obs), evictRemovedPrimary(rec, obs))}
}

// restartOrReplace decides the next action for a stopped primary that has a data directory: a failover, a restart on
// the same timeline, a restart on a new one, or a wait. failure describes why the primary counts as failed. An unseen
// node is one that has not shown the end of its WAL.
func restartOrReplace(rec *state.Record, obs state.Observed, failure string) NextAction {
	// If its host has restarted, the primary may no longer have all WAL that it wrote.
	wal := checkWAL(rec, obs)
	automatic := rec.Spec.Failover.Automatic
	hasSuccessor := automatic && successorBlocker(rec, obs) == ""

	if wal.State.ShowsRollback() {
		// A primary that may have lost WAL must not continue its timeline (S4).
		if hasSuccessor {
			return beginFailover(rec, wal.Reason)
		}
		if wal.State == state.WALDisputed {
			return NextAction{WaitingFor: wal.Reason + "; " + disputeAdvice(rec.Primary)}
		}
		if automatic && state.Synchronous(rec.Sync.All()) {
			// Only the missing standbys can prove that no acknowledged write is lost, so the cluster waits for them.
			blocker := successorBlocker(rec, obs)
			return NextAction{WaitingFor: fmt.Sprintf("%s; %s; %s", wal.Reason, blocker, startMissingNodes)}
		}
		// No failover can begin, so replacePrimary only describes the wait.
		return replacePrimary(rec, obs, wal.Reason, true)
	}

	if hasSuccessor {
		if !prefersRestart(rec, obs) {
			return beginFailover(rec, failure)
		}
	} else if automatic && anyAwaitingFirstReport(rec, obs) {
		// A successor may be among the nodes that have yet to report.
		return NextAction{WaitingFor: failure + notAllReported}
	}

	// The primary is to continue. The result of the WAL check determines when, and on which timeline.
	switch wal.State {
	case state.WALComplete:
		return NextAction{Restart: restartPrimary(rec, obs)}
	case state.WALPending:
		return NextAction{WaitingFor: failure + "; " + wal.Reason}
	case state.WALAcknowledged:
		// The primary has every acknowledged write, but an unseen node may have more WAL on the same timeline.
		return NextAction{Begin: beginBranch(rec, wal.Reason)}
	}

	// The primary's WAL is unproven: an unseen node may have acknowledged writes that the primary lacks.
	if hasSuccessor {
		return beginFailover(rec, wal.Reason)
	}
	if automatic && Expect(rec, obs, state.KindFailover, "", false).Case().PermitsUnproven() {
		// The spec does not guarantee those writes, so a failover may give the primary a new timeline.
		return beginFailover(rec, wal.Reason)
	}
	return NextAction{WaitingFor: wal.Reason + "; " + startMissingNodes}
}

// prefersRestart reports whether a stopped primary is restarted although a standby could replace it.
func prefersRestart(rec *state.Record, obs state.Observed) bool {
	assigned := rec.Assignments[rec.Primary]
	if obs.Nodes[rec.Primary].Report.ColdStartSinceGrant(assigned) {
		// The primary's host is back before a failover has begun. The standbys have then probably restarted too, and
		// may have lost WAL.
		return true
	}
	if assigned.Duty.Primary.RestartedInPlace {
		return false // a restart has been tried already, and another would probably not help
	}
	if !state.Synchronous(rec.Sync.All()) {
		return true // without a sync quorum, a failover may lose writes
	}
	// A standby whose ramd receives WAL in its place (a spool) takes part in a failover only after it has replayed its
	// backlog, so the failover would be slow.
	return anySpools(rec)
}

const notAllReported = "; not every node has reported to this leader yet"

// replacePrimary decides the next action for a failed primary that cannot be restarted. It begins a failover if
// failover.automatic is set and a standby could be promoted. Otherwise it waits, with advice for an operator. failure
// and dead are the results of liveness.PrimaryFailure.
func replacePrimary(rec *state.Record, obs state.Observed, failure string, dead bool) NextAction {
	if !rec.Spec.Failover.Automatic {
		const manual = "failover.automatic is false: ramctrl failover makes a standby the primary"
		return NextAction{WaitingFor: failure + "; " + cmp.Or(RestoreAdvice(rec, obs), manual)}
	}
	blocker := successorBlocker(rec, obs)
	if blocker == "" {
		return beginFailover(rec, failure)
	}
	if dead && anyAwaitingFirstReport(rec, obs) {
		// A successor may be among the nodes that have yet to report.
		return NextAction{WaitingFor: failure + notAllReported}
	}
	return NextAction{WaitingFor: failure + "; " + cmp.Or(RestoreAdvice(rec, obs), blocker)}
}

// RestoreAdvice returns the operator's next action for a failed primary whose standbys have yet to be cloned after a
// restore. It returns an empty string if a standby may have the restored data. The result appears only in messages.
func RestoreAdvice(rec *state.Record, obs state.Observed) string {
	primary := liveness.MonitoredNode(rec)
	anyOutdated := false
	for _, n := range rec.DataNodes() {
		if n.Name == primary {
			continue
		}
		view := obs.Nodes[n.Name]
		switch {
		case !view.Reachable:
			return "" // this standby may have the restored data
		case rec.PredatesRestore(view.Report.Data):
			anyOutdated = true
		case view.Report.Data.State != pg.DirAbsent:
			return "" // this standby has a data directory, which is not known to predate the restore
		}
	}
	if !anyOutdated {
		return ""
	}
	return fmt.Sprintf("no standby has the data of the last restore: if node %s cannot return with that data, run "+
		"ramctrl backup restore again, and select a node with --node", primary)
}

// beginFailover returns the action that begins an automatic failover from the current primary, for the given reason.
func beginFailover(rec *state.Record, reason string) NextAction {
	return NextAction{Begin: begin(rec, state.Failover{
		Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: rec.Primary, Reason: reason,
	})}
}

// renewPermit issues a new start permit, the leader's permission for one start of the primary, while an operation such
// as a restore controls the primary. That is necessary if the primary's ramd has restarted (a cold start) before it
// used the operation's permit, which is invalid from then on. The operation controls the primary's data, so the WAL
// need not be proven complete. Only evidence of lost WAL prevents the new permit.
func renewPermit(rec *state.Record, obs state.Observed) NextAction {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	report := view.Report
	if assigned.Role() != state.RolePrimary || assigned.Fenced() {
		return NextAction{} // the operation has not assigned the primary to run
	}
	if !view.Idle(assigned) || report.Server.State != pg.ServerStopped {
		return NextAction{} // the server runs, or the agent may be starting it
	}
	// The permit is unused, but was issued for an earlier ramd process.
	invalidated := assigned.MayStart(report.UsedStartPermit) && !report.HasValidPermit(assigned)
	if !invalidated {
		return NextAction{}
	}
	if report.WALEnd != nil && report.WALEnd.LSN == 0 {
		return NextAction{} // the agent is still reading the WAL
	}
	if checkWAL(rec, obs).State == state.WALBehind {
		return NextAction{} // a primary that has lost WAL must not continue its timeline (S4)
	}
	return NextAction{Restart: restartPrimary(rec, obs)}
}

// anyAwaitingFirstReport reports whether a new leader still expects the first report of a data node in the active site.
func anyAwaitingFirstReport(rec *state.Record, obs state.Observed) bool {
	return slices.ContainsFunc(rec.DataNodes(), func(n spec.Node) bool {
		return !rec.Passive(n.Name) && AwaitingFirstReport(rec, obs, n.Name)
	})
}

// hasIntactData reports whether the primary has a data directory of the cluster, and that directory is the node's own.
func hasIntactData(rec *state.Record, obs state.Observed) bool {
	data := obs.Nodes[rec.Primary].Report.Data
	return isClusterData(rec, data) && !data.OfAnotherNode()
}

// isClusterData reports whether a data directory exists, and has the system identifier of the cluster.
func isClusterData(rec *state.Record, data pg.DataDirectory) bool {
	return data.State == pg.DirCluster && data.SystemID == rec.SystemID
}

// evictRemovedPrimary begins a switchover from a primary that is no longer in the spec. Such a node was promoted only
// because it had the most WAL. The result is nil until a standby has caught up, and always if failover.automatic is
// false.
func evictRemovedPrimary(rec *state.Record, obs state.Observed) *state.BeginFailover {
	if _, inSpec := rec.Spec.Node(rec.Primary); inSpec {
		return nil
	}
	if !rec.Spec.Failover.Automatic {
		// The removed node stays the primary until an operator requests a switchover.
		return nil
	}
	primary := obs.Nodes[rec.Primary]
	writable := primary.Running() && !primary.Report.Server.Recovery
	if !writable {
		return nil // a switchover begins with the clean shutdown of a working primary
	}
	canSucceed := func(n spec.Node) bool {
		standby := obs.Nodes[n.Name].Report.Server
		switch {
		case !rec.Topology().MayPromote(n), rec.Unfit.Has(n.Name):
			// The spec forbids the promotion, or the host fails a requirement of the databases, such as a collation
			// version.
			return false
		case !Replicates(rec, obs, n.Name):
			return false // the standby would miss the primary's last WAL
		case len(rec.Slots.MissingOn(standby)) > 0:
			return false // the consumers of logical slots could not continue on this standby
		}
		return state.ReplayLag(n.Name, standby, primary.Report.Server) <= MaxSwitchoverLag
	}
	if !slices.ContainsFunc(rec.Spec.Nodes, canSucceed) {
		return nil
	}
	return begin(rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseDrain, OldPrimary: rec.Primary,
		Reason: fmt.Sprintf("node %s is no longer in the spec", rec.Primary),
	})
}

// successorBlocker returns the reason why a failover would probably find no new primary, or an empty string if it would
// find one. Without a successor it is better to keep the failed primary, which may recover.
//
// The prediction assumes that every reachable standby promises. The standbys' positions are not final yet, so only the
// number of promises and the lag count.
func successorBlocker(rec *state.Record, obs state.Observed) string {
	if liveness.CannotBePromoted(rec, obs) {
		return "" // the primary will never recover, and its own promise may be needed
	}
	obs.Nodes = maps.Clone(obs.Nodes)
	for name, view := range obs.Nodes {
		view.Report.Problem = nil // a failover replaces the assignment that may have caused the problem
		obs.Nodes[name] = view
	}
	c := newChooser(Expect(rec, obs, state.KindFailover, "", false))
	c.rule.Confirmed = 0 // the standbys' reports may be older than the watermark
	_, _, hasRemoved := c.removedSuccessor()
	best := c.best()
	// objection is why best may lack an acknowledged write. lease is why best could not be promoted even with the loss
	// that the spec permits, once the old primary's lease has expired.
	_, objection := c.lossless(best)
	lease := promotion.Verify(c.rule, best.Node, promotion.ExpiredLease)
	isSuccessor := func(n state.Candidate) bool { return n.CanBeChosen() && n.Node != rec.Primary }
	switch {
	case hasRemoved && c.rule.Synchronous():
		return "" // a node that is no longer in the spec can be promoted temporarily
	case !slices.ContainsFunc(c.promised, isSuccessor):
		return "no standby can be promoted"
	case best.Node == rec.Primary:
		// The primary is a candidate itself, because it was chosen but has not been promoted yet.
		return "the other standbys lack WAL that it has"
	case objection.Is(promotion.TooFewPromises):
		// Too few synchronous standbys are available to prove that one of them has every acknowledged write.
		return "to lose no acknowledged write, " + wording.Objection(c.in, best, objection)
	case c.rule.Synchronous():
		return "" // the remaining objections concern only a choice by lease
	case lease.Is(promotion.NoGrounds):
		// The spec permits no loss.
		return "synchronous replication is not active, so only this node has every acknowledged write"
	case lease.Is(promotion.ExceedsMaxLag):
		return wording.Objection(c.in, best, lease) + "; to accept data loss: ramctrl failover --accept-data-loss"
	}
	return ""
}

// AwaitingFirstReport reports whether the leader is new and has not yet received a report from a member.
func AwaitingFirstReport(rec *state.Record, obs state.Observed, node string) bool {
	if _, isMember := rec.Members[node]; !isMember {
		return false
	}
	// After FirstReportLimit, a node that has not reported counts as unreachable.
	view := obs.Nodes[node]
	return !view.Reported && view.SinceReport < state.FirstReportLimit
}

// restartPrimary issues a new start permit to the primary.
func restartPrimary(rec *state.Record, obs state.Observed) *state.StateChange {
	a := rec.Assignments[rec.Primary]
	a.Serial++
	a.PermitStart(obs.Nodes[rec.Primary].Report)
	a.Duty.Primary.RestartedInPlace = true
	return &state.StateChange{Revision: rec.Revision, Assignments: []state.Assignment{a}}
}
