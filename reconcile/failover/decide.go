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
	// has lost the endpoint. If it fails, the leader retries with backoff.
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
	// Recovering is set if the next primary is fetching or replaying WAL. That may take long, but needs no operator.
	Recovering bool
}

// Decide returns the next action. The leader calls it whenever it has observed something new.
func Decide(rec *state.Record, obs state.Observed) NextAction {
	initialized := rec.Spec != nil && rec.SystemID != 0
	// A paused cluster admits no change.
	if !initialized || !rec.Admits(state.ToChange) {
		return NextAction{}
	}
	abandoned := abandonSwitchover(rec, obs)
	switch spools := advanceSpools(rec, obs); {
	case spools != nil:
		// This precedes a failover, because a node gives no promise until its spool has ended.
		return NextAction{Spools: spools}
	case rec.Failover != nil && rec.Upgrade != nil && !rec.Admits(state.ToFailOver):
		// The rollback of a major upgrade holds this failover, but needs its fence.
		return NextAction{RevokeLeases: !obs.Nodes[rec.Failover.OldPrimary].Reachable}
	case !rec.Admits(state.ToFailOver) && !rec.Releasing(): // a release still restarts its primary
		// An operation such as a restore controls the primary, and forbids failovers.
		return renewPermit(rec, obs)
	case rec.Failover == nil:
		return checkPrimary(rec, obs)
	case abandoned != nil:
		return NextAction{Begin: abandoned}
	case rec.Failover.Phase == state.PhaseDrain:
		return awaitShutdown(rec, obs)
	case rec.Failover.Phase == state.PhaseTransfer:
		return continueTransfer(rec, obs)
	}
	in := GatherInput(rec, obs)
	decision := ChoosePrimary(in)
	previous := decision.PromoteDiverged
	switch {
	case previous != "" && !startsWithoutRewind(rec, obs, previous):
		// A previous primary is to take part with its own data, and is not yet assigned to do so.
		return NextAction{Begin: promoteDiverged(rec, obs, in, decision)}
	case decision.Transfer.To != "" && !obs.Nodes[decision.Transfer.To].RunsAsStandby():
		// It has promised, but fetches nothing until its server runs again.
		return NextAction{WaitingFor: decision.Reason, RevokeLeases: !in.OldPrimary.Dead}
	case decision.Transfer.To != "":
		// The next primary must first fetch WAL from another node or the archive.
		return NextAction{Begin: beginTransfer(rec, decision.Transfer)}
	case decision.AwaitReplay != "" && !rec.Assignments[decision.AwaitReplay].FinishesReplay():
		// The next primary has WAL left to replay, and is not yet assigned to suspend a pause or delay.
		return NextAction{Begin: requestReplay(rec, decision.AwaitReplay)}
	case decision.Chosen == "":
		oldMayCommit := !in.OldPrimary.Dead && !in.OldPrimary.ShutDownCleanly
		replayWorks := decision.AwaitReplay != "" && candidateNamed(in, decision.AwaitReplay).Replay == ""
		return NextAction{WaitingFor: decision.Reason, RevokeLeases: oldMayCommit, Recovering: replayWorks}
	}
	// A brief wait lets that node follow the new primary, and confirm its commits, from the start.
	if late := latePromise(rec, obs, in, decision.Chosen); late != "" {
		return NextAction{WaitingFor: "node " + late + " is about to disconnect from the old primary"}
	}
	return NextAction{Complete: complete(rec, obs, in, decision)}
}

// checkPrimary decides the next action while there is a primary. If the primary has failed and a standby could be
// promoted, a failover begins. Otherwise a stopped primary is restarted.
func checkPrimary(rec *state.Record, obs state.Observed) NextAction {
	assigned := rec.Assignments[rec.Primary]
	// A released server has been handed over to another manager.
	released := assigned.Release() != nil && obs.Nodes[rec.Primary].Report.ReleasedTo != ""
	if assigned.Role() != state.RolePrimary || released {
		return NextAction{}
	}
	failure, dead := liveness.PrimaryFailure(rec, obs)
	if rec.Releasing() {
		return whileReleasing(rec, obs, failure, dead && hasIntactData(rec, obs))
	}
	// An adopted primary that has stopped in favor of a standby has not failed.
	if next := replaceAdoptedPrimary(rec, obs); next != (NextAction{}) {
		return next
	}
	sendsHeartbeats := obs.Primary.SinceContact <= rec.Spec.Failover.Detect.Std()
	if obs.Primary.StandbyDisksStalled && sendsHeartbeats && !dead {
		// A failover could not complete before the disks return, and would then kill a primary that works again.
		next := NextAction{ProbePrimary: liveness.ShouldProbe(rec, obs)}
		if failure != "" {
			next.WaitingFor = failure + "; the disks of the standbys have stalled too: check the storage of the hosts"
		}
		return next
	}
	if failure == "" {
		next := replaceRunningPrimary(rec, obs)
		next.ProbePrimary = liveness.ShouldProbe(rec, obs)
		return next
	}
	if dead && hasIntactData(rec, obs) {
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

// restartOrReplace decides the next action for a stopped primary that has a data directory.
func restartOrReplace(rec *state.Record, obs state.Observed, failure string) NextAction {
	// checkWAL determines whether it still has all WAL that it wrote, which it may not if its host has restarted.
	wal := checkWAL(rec, obs)
	automatic := rec.Spec.Failover.Automatic
	hasSuccessor := automatic && successorBlocker(rec, obs) == ""
	switch {
	// A primary that has lost WAL must not continue its timeline (S4).
	case wal.State == state.WALBehind && hasSuccessor:
		return beginFailover(rec, wal.Reason)
	case wal.State == state.WALBehind && automatic && state.Synchronous(rec.Sync.All()):
		// Only the missing standbys can prove that no acknowledged write is lost, so the cluster waits for them.
		return NextAction{WaitingFor: fmt.Sprintf("%s; %s; %s", wal.Reason, successorBlocker(rec, obs), startMissingNodes)}
	case wal.State == state.WALBehind:
		return replacePrimary(rec, obs, wal.Reason, true)

	case hasSuccessor && !prefersRestart(rec, obs):
		return beginFailover(rec, failure)
	case automatic && !hasSuccessor && anyAwaitingFirstReport(rec, obs):
		// A successor may be among the nodes that have yet to report.
		return NextAction{WaitingFor: failure + notAllReported}

	// How it continues depends on what is proven about its WAL.
	case wal.State == state.WALComplete:
		return NextAction{Restart: restartPrimary(rec, obs)}
	case wal.State == state.WALPending:
		return NextAction{WaitingFor: failure + "; " + wal.Reason}
	case wal.State == state.WALAcknowledged:
		// It has every acknowledged write, but an unseen node may have more WAL, so it needs a new timeline.
		return NextAction{Begin: beginBranch(rec, wal.Reason)}
	case hasSuccessor, automatic && Expect(rec, obs, state.KindFailover, "", false).Case().PermitsUnproven():
		// Its WAL is unproven. A failover either replaces it, or gives it a new timeline.
		return beginFailover(rec, wal.Reason)
	}
	return NextAction{WaitingFor: wal.Reason + "; " + startMissingNodes}
}

// prefersRestart reports whether a stopped primary is restarted although a standby could replace it.
func prefersRestart(rec *state.Record, obs state.Observed) bool {
	// If its host is back before a failover has begun, the standbys have probably restarted too, and may have lost WAL.
	if obs.Nodes[rec.Primary].Report.ColdStartSinceGrant(rec.Assignments[rec.Primary]) {
		return true
	}
	// Without a sync quorum a failover may lose writes. With a spool, it waits for the replay of a backlog.
	costly := !state.Synchronous(rec.Sync.All()) || anySpools(rec)
	// If a restart has been tried already, another would probably not help.
	return costly && !rec.Assignments[rec.Primary].Duty.Primary.RestartedInPlace
}

const notAllReported = "; not every node has reported to this leader yet"

// replacePrimary decides the next action for a failed primary that cannot be restarted. dead is as in PrimaryFailure.
func replacePrimary(rec *state.Record, obs state.Observed, failure string, dead bool) NextAction {
	if !rec.Spec.Failover.Automatic {
		const manual = "failover.automatic is false: ramctrl failover makes a standby the primary"
		return NextAction{WaitingFor: failure + "; " + cmp.Or(RestoreAdvice(rec, obs), manual)}
	}
	switch noSuccessor := successorBlocker(rec, obs); {
	case noSuccessor == "":
		return beginFailover(rec, failure)
	case dead && anyAwaitingFirstReport(rec, obs):
		return NextAction{WaitingFor: failure + notAllReported}
	default:
		return NextAction{WaitingFor: failure + "; " + cmp.Or(RestoreAdvice(rec, obs), noSuccessor)}
	}
}

// RestoreAdvice returns the next action for a failed primary whose standbys have yet to be cloned after a restore. It
// returns an empty string if a standby may have the restored data. No decision depends on it.
func RestoreAdvice(rec *state.Record, obs state.Observed) string {
	primary := liveness.MonitoredNode(rec)
	outdated := false
	for _, n := range rec.DataNodes() {
		switch view := obs.Nodes[n.Name]; {
		case n.Name == primary:
		case view.Reachable && rec.PredatesRestore(view.Report.Data):
			outdated = true
		case !view.Reachable || view.Report.Data.State != pg.DirAbsent:
			// This standby has the restored data, or may have it.
			return ""
		}
	}
	if !outdated {
		return ""
	}
	return fmt.Sprintf("no standby has the data of the last restore: if node %s cannot return with that data, run "+
		"ramctrl backup restore again, and select a node with --node", primary)
}

func beginFailover(rec *state.Record, reason string) NextAction {
	return NextAction{Begin: begin(rec, state.Failover{
		Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: rec.Primary, Reason: reason,
	})}
}

// renewPermit replaces a permit that an operation has issued, and that a cold start has invalidated before its use. The
// operation controls the primary's data, so only evidence against that data counts.
func renewPermit(rec *state.Record, obs state.Observed) NextAction {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	r := view.Report
	idle := view.Idle(assigned) && r.Server.State == pg.ServerStopped
	invalidated := assigned.MayStart(r.UsedStartPermit) && !r.HasValidPermit(assigned)
	awaitsStart := assigned.Role() == state.RolePrimary && !assigned.Fenced()
	if !awaitsStart || !idle || !invalidated {
		return NextAction{}
	}
	// A zero WALEnd means that the agent is still reading the WAL. WALBehind means that the primary has lost some.
	readsWAL := r.WALEnd != nil && r.WALEnd.LSN == 0
	if readsWAL || checkWAL(rec, obs).State == state.WALBehind {
		return NextAction{}
	}
	return NextAction{Restart: restartPrimary(rec, obs)}
}

func anyAwaitingFirstReport(rec *state.Record, obs state.Observed) bool {
	return slices.ContainsFunc(rec.DataNodes(), func(n spec.Node) bool {
		return !rec.Passive(n.Name) && AwaitingFirstReport(rec, obs, n.Name)
	})
}

// hasIntactData reports whether the primary has a data directory of the cluster.
func hasIntactData(rec *state.Record, obs state.Observed) bool {
	data := obs.Nodes[rec.Primary].Report.Data
	return data.State == pg.DirCluster && data.SystemID == rec.SystemID && !data.OfAnotherNode()
}

// evictRemovedPrimary begins a switchover from a primary that is no longer in the spec. Such a node was promoted only
// because it had the most WAL. It returns nil until another standby has caught up.
func evictRemovedPrimary(rec *state.Record, obs state.Observed) *state.BeginFailover {
	primary := obs.Nodes[rec.Primary]
	_, inSpec := rec.Spec.Node(rec.Primary)
	writable := primary.Running() && !primary.Report.Server.Recovery
	if inSpec || !rec.Spec.Failover.Automatic || !writable {
		return nil
	}
	promotable := func(n spec.Node) bool {
		standby := obs.Nodes[n.Name].Report.Server
		eligible := rec.Topology().MayPromote(n) && !rec.Unfit.Has(n.Name)
		hasSlots := len(rec.Slots.MissingOn(standby)) == 0
		caughtUp := state.ReplayLag(n.Name, standby, primary.Report.Server) <= MaxSwitchoverLag
		return eligible && Replicates(rec, obs, n.Name) && hasSlots && caughtUp
	}
	if !slices.ContainsFunc(rec.Spec.Nodes, promotable) {
		return nil
	}
	return begin(rec, state.Failover{
		Kind: state.KindSwitchover, Phase: state.PhaseDrain, OldPrimary: rec.Primary,
		Reason: fmt.Sprintf("node %s is no longer in the spec", rec.Primary),
	})
}

// successorBlocker returns the reason why a failover would probably find no new primary, or an empty string. In that case
// it is better to keep the failed primary, which may recover. Every reachable standby is expected to promise. Their
// positions are not final yet, so only the number of promises and the lag count.
func successorBlocker(rec *state.Record, obs state.Observed) string {
	if liveness.CannotBePromoted(rec, obs) {
		return "" // the primary will never recover, and its own promise may be needed
	}
	obs.Nodes = maps.Clone(obs.Nodes)
	for name, view := range obs.Nodes {
		view.Report.Problem = nil // it may end with the assignment that caused it
		obs.Nodes[name] = view
	}
	c := newChooser(Expect(rec, obs, state.KindFailover, "", false))
	c.rule.Confirmed = 0 // the standbys' reports may be older than the watermark
	_, _, hasRemoved := c.removedSuccessor()
	best := c.best()
	_, objection := c.lossless(best)
	lease := promotion.Verify(c.rule, best.Node, promotion.ExpiredLease)
	isSuccessor := func(n state.Candidate) bool { return n.CanBeChosen() && n.Node != rec.Primary }
	switch {
	case hasRemoved && c.rule.Synchronous():
		return "" // a node that is no longer in the spec can be promoted temporarily
	case !slices.ContainsFunc(c.promised, isSuccessor):
		return "no standby can be promoted"
	case best.Node == rec.Primary:
		// It is a candidate itself, because it was chosen but has not been promoted yet.
		return "the other standbys lack WAL that it has"
	case objection.Is(promotion.TooFewPromises):
		return "to lose no acknowledged write, " + wording.Objection(c.in, best, objection)
	case c.rule.Synchronous():
		return "" // the remaining objections concern only a choice by lease
	case lease.Is(promotion.NoGrounds):
		return "synchronous replication is not active, so only this node has every acknowledged write"
	case lease.Is(promotion.ExceedsMaxLag):
		return wording.Objection(c.in, best, lease) + "; to accept data loss: ramctrl failover --accept-data-loss"
	}
	return ""
}

// AwaitingFirstReport reports whether the leader is new and has not yet received a report from a member.
func AwaitingFirstReport(rec *state.Record, obs state.Observed, node string) bool {
	_, member := rec.Members[node]
	view := obs.Nodes[node]
	return member && !view.Reported && view.SinceReport < state.FirstReportLimit
}

// restartPrimary issues a new start permit to the primary.
func restartPrimary(rec *state.Record, obs state.Observed) *state.StateChange {
	a := rec.Assignments[rec.Primary]
	a.Serial++
	a.PermitStart(obs.Nodes[rec.Primary].Report)
	a.Duty.Primary.RestartedInPlace = true
	return &state.StateChange{Revision: rec.Revision, Assignments: []state.Assignment{a}}
}
