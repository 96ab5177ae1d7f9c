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
// The standbys' client check replaces none of these. It acts only if two nodes agree and a better primary exists, and
// it excuses the errors of a server that restarts.
//
// An observation counts only if it is current. The agent's timers count as soon as it has received the
// latest assignment, because a host that hangs completes no further observation. A stopped server counts
// only if the agent has no valid permit to start it: otherwise the agent is about to start it. During a
// planned restart, a server that is slow or unresponsive is no evidence, but a missing heartbeat is.
func PrimaryFailure(rec *state.Record, obs state.Observed) (reason string, dead bool) {
	name := rec.Primary
	limits := rec.Spec.Failover
	view := obs.Nodes[name]
	assigned := rec.Assignments[name]
	report := view.Report
	// received: the agent holds its latest assignment. current: its observation began under that assignment. idle: it
	// has also begun no action since.
	received := view.HasReceived(assigned)
	current := view.Freshness(assigned) == state.Current
	idle := view.Idle(assigned)
	stopped := report.Server.State == pg.ServerStopped
	startFailed := report.Problem != nil && report.Problem.Attempts >= MaxStartAttempts
	restarting := received && inPlannedRestart(assigned, report)
	runsStartAction := report.Activity != nil && report.Activity.Step == state.StepStart
	starting := received && !restarting && runsStartAction
	unreadable := current && report.Data.State == pg.DirUnknown
	unreadableStandby := unreadable && report.Server.Recovery
	// While KillingOrphans is set, the postmaster has exited and only its children remain.
	exited := stopped || report.Server.KillingOrphans
	slowStart := starting && report.Activity.For >= limits.Lease.Std()
	crash := crashFailure(rec, obs)
	switch {
	case restarting && report.Activity.For >= limits.RestartLimit():
		return fmt.Sprintf("the planned restart of PostgreSQL on node %s has exceeded failover.restart_timeout (%s)",
			name, spec.Duration(limits.RestartLimit())), false
	case idle && stopped && report.Data.State == pg.DirAbsent:
		return fmt.Sprintf("the data directory of node %s is gone", name), true
	case idle && stopped && unreadable:
		return fmt.Sprintf("PostgreSQL on node %s has stopped, and its data directory cannot be read", name), true
	case idle && stopped && rec.PredatesRestore(report.Data):
		// It is not reported as dead, because a dead primary with a data directory may be restarted.
		return fmt.Sprintf("node %s cannot start: %s", name, state.DataPredateRestore), false
	case received && report.UnknownFor >= limits.Lease.Std():
		return fmt.Sprintf("the state of PostgreSQL on node %s has been unknown for %s", name, limits.Lease), false
	case idle && exited && !report.HasValidPermit(assigned):
		return fmt.Sprintf("PostgreSQL on node %s has stopped", name), true
	case runsBehindWatermark(rec, obs):
		return fmt.Sprintf("PostgreSQL on node %s has lost WAL that it had written up to %s", name, rec.PrimaryWatermark().Flushed), false
	case current && crash != "":
		return crash, false
	case received && !restarting && report.UnresponsiveFor >= limits.Lease.Std():
		return fmt.Sprintf("PostgreSQL on node %s has not responded for %s", name, limits.Lease), false
	case slowStart && state.Synchronous(rec.Sync.All()) && !RestartedInTerm(rec, rec.Term):
		// Without a quorum, a failover could lose writes. And if one has just chosen this node again, another would
		// probably only interrupt its recovery.
		return fmt.Sprintf("PostgreSQL on node %s has been starting for more than %s", name, limits.Lease), false
	case idle && stopped && startFailed:
		return fmt.Sprintf("PostgreSQL on node %s cannot be started: %s", name, report.Problem.Text), true
	case (PromotionNotStarted(rec, obs, name) || unreadableStandby) && startFailed:
		return fmt.Sprintf("PostgreSQL on node %s cannot be promoted: %s", name, report.Problem.Text), false
	case CannotBePromoted(rec, obs):
		return fmt.Sprintf("PostgreSQL on node %s cannot replay the WAL for which it was chosen", name), false
	case obs.Primary.SinceContact > limits.Detect.Std() && obs.Primary.ProbesFailed:
		// Missing heartbeats alone may only mean that its ramd is being restarted.
		return fmt.Sprintf("no heartbeat from node %s for more than %s, and no other node can reach its PostgreSQL",
			name, limits.Detect), false
	case obs.Primary.SinceContact > limits.Lease.Std() && !view.Reachable && promotionUnseen(rec, obs):
		return fmt.Sprintf("no heartbeat from node %s since it was chosen, and its PostgreSQL has not been promoted", name), false
	}
	return "", false
}

// Restarts reports whether the primary's agent is stopping, starting or promoting its server, or has yet to report on
// its latest permit. Its standbys cannot confirm commits meanwhile, and PrimaryFailure limits the duration.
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

// ProbesConclusive reports whether a round of probes without a response shows that the primary has failed. failed of
// the voters other than the primary have reported a failure, and the others have not responded to the leader. The fault
// may then be in the leader's own network, so a majority is needed until the primary has been silent for a lease.
func ProbesConclusive(failed, voters int, silence, lease time.Duration) bool {
	return 2*failed > voters || silence > lease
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
	return view.Freshness(assigned) == state.Current && permitUnused && runsAsStandby && hasStandbyData
}

// RestartedInTerm reports whether the latest decision was made in the given term and chose the old
// primary again.
func RestartedInTerm(rec *state.Record, term uint64) bool {
	if len(rec.Decisions) == 0 {
		return false
	}
	last := rec.Decisions[len(rec.Decisions)-1]
	return last.Input.Term == term && last.Decision.Chosen == last.Input.OldPrimary.Node
}

// CannotBePromoted reports whether the chosen primary was restarted before its promotion, and can no longer replay the
// WAL for which it was chosen.
func CannotBePromoted(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	return view.Freshness(assigned) == state.Current && assigned.MissesPromoteLSN(view.Report.Server)
}
