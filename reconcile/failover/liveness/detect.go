package liveness

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// MaxStartAttempts is the number of failed attempts to start or promote the primary's server after which the primary is
// considered failed.
const MaxStartAttempts = 3

// PrimaryFailure returns the reason to consider the primary failed, or an empty string. Dead is set
// if the agent of the primary confirms that its server has stopped; processes that the server left
// behind may still be running.
//
//	evidence                                                         threshold          default
//	the shutdown or startup of a planned restart has not ended       restart_timeout    5m
//	the agent reports that the data directory is gone                none
//	PostgreSQL has stopped, and the data directory is unreadable     none
//	the data directory predates the last restore                     none
//	the agent reports that PostgreSQL has stopped                    none
//	the running server has less WAL than the watermark               WatermarkInterval  5s
//	PostgreSQL cannot be started or promoted                         MaxStartAttempts   3
//	the chosen standby cannot replay up to Grant.PromoteLSN          none
//	PostgreSQL recovers from the crash of one of its processes       see crashFailure
//	new sessions get no response                                     failover.lease     5s
//	the agent cannot determine the state of PostgreSQL               failover.lease     5s
//	PostgreSQL is still starting (only with an active sync quorum)   failover.lease     5s
//	no heartbeat, and no other node can reach the primary            failover.detect    1s
//	no heartbeat since the primary was chosen, and no promotion      failover.lease     5s
//
// The standbys' client check replaces no row of this table. That check acts only if two nodes agree and a better primary
// exists, and it excuses the errors of a server that restarts.
func PrimaryFailure(rec *state.Record, obs state.Observed) (reason string, dead bool) {
	p := primary{
		rec: rec, obs: obs, name: rec.Primary, limits: rec.Spec.Failover,
		assigned: rec.Assignments[rec.Primary], view: obs.Nodes[rec.Primary],
	}
	// The first failure that applies gives the reason.
	for _, check := range []func(*primary) failure{
		(*primary).overdueRestart, (*primary).lostData, (*primary).unknownState, (*primary).exit, (*primary).lostWAL,
		(*primary).crash, (*primary).hang, (*primary).slowStart, (*primary).failedStart, (*primary).failedPromotion,
		(*primary).silence,
	} {
		if found := check(&p); found.reason != "" {
			return found.reason, found.dead
		}
	}
	return "", false
}

// primary is the leader's evidence about the primary. Each of its methods that returns a failure checks one kind.
type primary struct {
	rec      *state.Record
	obs      state.Observed
	name     string
	limits   spec.Failover
	assigned state.Assignment
	view     state.NodeView
}

// failure is the result of PrimaryFailure. The zero value means that a check has found none.
type failure struct {
	reason string
	dead   bool
}

// failed returns the failure of a server that may still run.
func failed(format string, args ...any) failure { return failure{reason: fmt.Sprintf(format, args...)} }

// died returns the failure of a server that has stopped.
func died(format string, args ...any) failure {
	return failure{reason: fmt.Sprintf(format, args...), dead: true}
}

// timersCount reports whether the agent's timers are evidence, which they are as soon as the agent has its latest
// assignment. The leader cannot wait for an observation under that assignment, because a host that hangs completes none.
func (p *primary) timersCount() bool { return p.view.HasReceived(p.assigned) }

// isCurrent reports whether the agent's observation began under its latest assignment.
func (p *primary) isCurrent() bool { return p.view.Freshness(p.assigned) == state.Current }

// isStopped reports whether a current observation shows a stopped server, and the agent has begun no action since.
func (p *primary) isStopped() bool {
	return p.view.Idle(p.assigned) && p.view.Report.Server.State == pg.ServerStopped
}

// isRestarting reports whether a planned restart is in progress. A slow or unresponsive server is then no evidence of a
// failure, but a missing heartbeat still is.
func (p *primary) isRestarting() bool {
	return p.timersCount() && inPlannedRestart(p.assigned, p.view.Report)
}

// hasUnreadableData reports whether a current observation has failed to read the data directory.
func (p *primary) hasUnreadableData() bool {
	return p.isCurrent() && p.view.Report.Data.State == pg.DirUnknown
}

// hasNoAttemptsLeft reports whether the agent's action has failed MaxStartAttempts times.
func (p *primary) hasNoAttemptsLeft() bool {
	problem := p.view.Report.Problem
	return problem != nil && problem.Attempts >= MaxStartAttempts
}

func (p *primary) overdueRestart() failure {
	if !p.isRestarting() || p.view.Report.Activity.For < p.limits.RestartLimit() {
		return failure{}
	}
	return failed("the planned restart of PostgreSQL on node %s has exceeded failover.restart_timeout (%s)",
		p.name, spec.Duration(p.limits.RestartLimit()))
}

// lostData detects a stopped server without a data directory on which it could start.
func (p *primary) lostData() failure {
	if !p.isStopped() {
		return failure{}
	}
	data := p.view.Report.Data
	if data.State == pg.DirAbsent {
		return died("the data directory of node %s is gone", p.name)
	}
	if p.hasUnreadableData() {
		return died("PostgreSQL on node %s has stopped, and its data directory cannot be read", p.name)
	}
	if p.rec.PredatesRestore(data) {
		// The leader may restart a dead primary whose data directory is readable, instead of replacing it. This server
		// would never start, so it is reported as failed, and not as dead.
		return failed("node %s cannot start: %s", p.name, state.DataPredateRestore)
	}
	return failure{}
}

// unknownState detects a server that its agent cannot observe. The health checks of such a node fail.
func (p *primary) unknownState() failure {
	if !p.timersCount() || p.view.Report.UnknownFor < p.limits.Lease.Std() {
		return failure{}
	}
	return failed("the state of PostgreSQL on node %s has been unknown for %s", p.name, p.limits.Lease)
}

// exit detects a postmaster that has exited.
func (p *primary) exit() failure {
	report := p.view.Report
	// While KillingOrphans is set, the postmaster has exited and only its children remain.
	hasExited := report.Server.State == pg.ServerStopped || report.Server.KillingOrphans
	if !hasExited || !p.view.Idle(p.assigned) {
		return failure{}
	}
	if report.HasValidPermit(p.assigned) {
		// The agent has the leader's unused permission for one start, and so is about to start the server.
		return failure{}
	}
	return died("PostgreSQL on node %s has stopped", p.name)
}

func (p *primary) lostWAL() failure {
	if !runsBehindWatermark(p.rec, p.obs) {
		return failure{}
	}
	return failed("PostgreSQL on node %s has lost WAL that it had written up to %s", p.name, p.rec.PrimaryWatermark().Flushed)
}

func (p *primary) crash() failure {
	if !p.isCurrent() {
		return failure{}
	}
	return failure{reason: crashFailure(p.rec, p.obs)}
}

// hang detects a running server in which no new session completes a commit.
func (p *primary) hang() failure {
	if !p.timersCount() || p.isRestarting() {
		return failure{}
	}
	if p.view.Report.UnresponsiveFor < p.limits.Lease.Std() {
		return failure{}
	}
	return failed("PostgreSQL on node %s has not responded for %s", p.name, p.limits.Lease)
}

// slowStart detects an unplanned start that has lasted for failover.lease, and so takes longer than a failover would.
// It reports a failure only while every commit waits for synchronous standbys.
func (p *primary) slowStart() failure {
	if !p.timersCount() || p.isRestarting() {
		return failure{}
	}
	activity := p.view.Report.Activity
	isStarting := activity != nil && activity.Step == state.StepStart
	if !isStarting || activity.For < p.limits.Lease.Std() {
		return failure{}
	}
	if !state.Synchronous(p.rec.Sync.All()) {
		return failure{} // a failover could lose writes
	}
	if RestartedInTerm(p.rec, p.rec.Term) {
		// A failover has just chosen this node again. Another failover would probably only interrupt its recovery.
		return failure{}
	}
	return failed("PostgreSQL on node %s has been starting for more than %s", p.name, p.limits.Lease)
}

func (p *primary) failedStart() failure {
	if !p.isStopped() || !p.hasNoAttemptsLeft() {
		return failure{}
	}
	return died("PostgreSQL on node %s cannot be started: %s", p.name, p.view.Report.Problem.Text)
}

// failedPromotion detects a chosen primary that will remain a standby: its promotion has failed MaxStartAttempts times,
// or its replay has ended before the position for which it was chosen.
func (p *primary) failedPromotion() failure {
	// PromotionNotStarted needs the data directory. If that is unreadable, only the server shows that it is a standby.
	isUnreadableStandby := p.hasUnreadableData() && p.view.Report.Server.Recovery
	isStandby := PromotionNotStarted(p.rec, p.obs, p.name) || isUnreadableStandby
	if isStandby && p.hasNoAttemptsLeft() {
		return failed("PostgreSQL on node %s cannot be promoted: %s", p.name, p.view.Report.Problem.Text)
	}
	if CannotBePromoted(p.rec, p.obs) {
		return failed("PostgreSQL on node %s cannot replay the WAL for which it was chosen", p.name)
	}
	return failure{}
}

// silence detects a host that is lost. Missing heartbeats alone may only mean that its ramd is being restarted.
func (p *primary) silence() failure {
	silentFor := p.obs.Primary.SinceContact
	if silentFor > p.limits.Detect.Std() && p.obs.Primary.ProbesFailed {
		return failed("no heartbeat from node %s for more than %s, and no other node can reach its PostgreSQL",
			p.name, p.limits.Detect)
	}
	// The server of a chosen primary responds to probes even if no ramd is left to promote it.
	hasNoRamd := silentFor > p.limits.Lease.Std() && !p.view.Reachable
	if hasNoRamd && promotionUnseen(p.rec, p.obs) {
		return failed("no heartbeat from node %s since it was chosen, and its PostgreSQL has not been promoted", p.name)
	}
	return failure{}
}

// Restarts reports whether the primary's agent is stopping, starting or promoting its server, or has yet to report on
// its latest permit. The standbys cannot confirm commits meanwhile. PrimaryFailure limits how long that may take.
func Restarts(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	if !view.Reachable {
		return false
	}
	return !RunsAsAssignedPrimary(rec, obs) || inPlannedRestart(rec.Assignments[rec.Primary], view.Report)
}

// inPlannedRestart reports whether the primary's agent is stopping or starting its server for Assignment.Restart. Every
// other start of a primary needs a later StartPermit.
func inPlannedRestart(a state.Assignment, r state.Report) bool {
	restartDue := a.Restart > a.Grant.StartPermit && r.AwaitsRestart(a)
	if !restartDue || r.Activity == nil {
		return false
	}
	return r.Activity.Step == state.StepRestart || r.Activity.Step == state.StepStart
}

// promotionUnseen reports whether other nodes are running and none of them is on the timeline that the primary was to
// create. The primary's server may still respond to probes, as a standby that is never promoted.
func promotionUnseen(rec *state.Record, obs state.Observed) bool {
	othersRun := false
	for name, view := range obs.Nodes {
		if name == rec.Primary || !view.Running() {
			continue
		}
		if view.Report.Server.Timeline >= rec.Assignments[rec.Primary].Grant.Timeline {
			// This node has followed the promotion.
			return false
		}
		othersRun = true
	}
	return othersRun
}

// ShouldProbe reports whether the primary's heartbeat is overdue, so that other nodes should probe its PostgreSQL.
func ShouldProbe(rec *state.Record, obs state.Observed) bool {
	return obs.Primary.SinceContact > ProbeAfter(rec.Spec.Failover.Detect.Std())
}

// ProbeAfter returns the time without a heartbeat after which other nodes probe the primary's
// PostgreSQL.
func ProbeAfter(detect time.Duration) time.Duration { return detect / 3 }

// ProbeTimeout returns the time for which a probe repeats its attempts before it fails. A probe begins only once a
// heartbeat is missing, so no stall of less than this time causes a failover.
func ProbeTimeout(detect time.Duration) time.Duration { return detect * 4 / 5 }

// ProbesConclusive reports whether a round of probes without a response shows that the primary has failed. voters is the
// number of voters other than the primary, and failed the number of those that have reported a failure. The remaining
// voters have not responded to the leader. silence is the time since the primary's last heartbeat.
func ProbesConclusive(failed, voters int, silence, lease time.Duration) bool {
	if 2*failed > voters {
		return true
	}
	// Without a majority, the fault may be in the leader's own network. The leader waits for a lease in that case.
	return silence > lease
}

// PromotionNotStarted reports whether a node was chosen as the primary, but its agent has not started the promotion
// yet. No write was acknowledged in that term.
func PromotionNotStarted(rec *state.Record, obs state.Observed, node string) bool {
	view := obs.Nodes[node]
	assigned := rec.Assignments[node]
	// The agent records the use of a permit before it requests the promotion.
	permitUnused := view.Report.UsedStartPermit < assigned.Grant.StartPermit
	runsAsStandby := view.Running() && view.Report.Server.Recovery
	hasStandbyData := view.Report.Data.Standby && !view.Report.Data.WasPrimary()
	// A node fetches WAL only after it has promised in a later term, in which its permit is void.
	isCurrent := view.Freshness(assigned) == state.Current || assigned.FetchesWAL()
	return isCurrent && permitUnused && runsAsStandby && hasStandbyData
}

// RestartedInTerm reports whether the latest decision was made in the given term and chose the old
// primary again.
func RestartedInTerm(rec *state.Record, term uint64) bool {
	if len(rec.Decisions) == 0 {
		return false
	}
	last := rec.Decisions[len(rec.Decisions)-1]
	choseOldPrimary := last.Decision.Chosen == last.Input.OldPrimary.Node
	return last.Input.Term == term && choseOldPrimary
}

// CannotBePromoted reports whether the chosen primary was restarted before its promotion, and can no longer replay the
// WAL for which it was chosen.
func CannotBePromoted(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	return view.Freshness(assigned) == state.Current && assigned.MissesPromoteLSN(view.Report.Server)
}
