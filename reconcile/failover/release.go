package failover

import (
	"cmp"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
)

// whileReleasing decides the next action during a release, in which ram hands the servers over to another manager.
// Automatic failover is then disabled, and an operator may promote a server manually. No lease fences released servers,
// so the primary is restarted only if no other server can have been promoted. failure is empty while the primary works.
// canRestart is set if the primary has stopped and has its data.
func whileReleasing(rec *state.Record, obs state.Observed, failure string, canRestart bool) NextAction {
	switch {
	case failure == "":
		return NextAction{ProbePrimary: liveness.ShouldProbe(rec, obs)}
	case !canRestart:
		return NextAction{WaitingFor: failure + "; " + ManualPromotionHint(rec, obs)}
	}
	// checkWAL has a Reason unless the primary is known to have all WAL that it wrote.
	if other := cmp.Or(otherPrimary(rec, obs), checkWAL(rec, obs).Reason); other != "" {
		return NextAction{
			WaitingFor: fmt.Sprintf("%s; %s: to make it the primary again, run ramctrl nodes restart %s", failure, other,
				rec.Primary),
		}
	}
	return NextAction{Restart: restartPrimary(rec, obs)}
}

// RestartDuringRelease returns the change that restarts a stopped primary on an operator's request during a release, or
// the reason why that is not possible. The request is not stored, because it could otherwise start the primary after an
// operator has promoted another server.
//
// In a release, ram hands the servers over to another manager. nodes are those that the operator has named, which must
// be only the primary. Unlike whileReleasing, this function does not check for another primary.
func RestartDuringRelease(rec *state.Record, obs state.Observed, nodes []string) (change *state.StateChange, blocker string) {
	assigned := rec.Assignments[rec.Primary]
	released := assigned.Release() != nil && obs.Nodes[rec.Primary].Report.ReleasedTo != ""
	if assigned.Role() != state.RolePrimary || released {
		return nil, "the servers are no longer managed by ram: restart them on their hosts"
	}
	_, dead := liveness.PrimaryFailure(rec, obs)
	restartable := dead && hasIntactData(rec, obs)
	namesOnlyPrimary := len(nodes) == 1 && nodes[0] == rec.Primary
	if !restartable || !namesOnlyPrimary {
		return nil, fmt.Sprintf("ram is releasing the servers, which restarts each of them: the only permitted "+
			"restart is ramctrl nodes restart %[1]s, if PostgreSQL on node %[1]s has stopped", rec.Primary)
	}
	return restartPrimary(rec, obs), ""
}

// otherPrimary describes a server other than the primary that accepts writes, or may do so. It returns an empty string
// if there is none.
func otherPrimary(rec *state.Record, obs state.Observed) string {
	for _, n := range rec.DataNodes() {
		view := obs.Nodes[n.Name]
		released := rec.Assignments[n.Name].Release() != nil
		switch {
		case n.Name == rec.Primary:
			// Only the other nodes matter.
		case view.Reachable && view.Report.Data.State == pg.DirCluster && !view.Report.Data.Standby:
			// The data directory has no standby.signal, so the server has been promoted.
			return fmt.Sprintf("it is not started, because PostgreSQL on node %s is a primary now", n.Name)
		case released && !view.Reachable:
			// An operator may promote a released server at any time.
			return fmt.Sprintf("it is not started, because PostgreSQL on node %s may be a primary now, and its ramd "+
				"does not respond", n.Name)
		}
	}
	return ""
}

// PromotedDuringRelease returns the node that was released as a standby and has since been promoted manually, or an
// empty string.
func PromotedDuringRelease(rec *state.Record, obs state.Observed) string {
	for _, n := range rec.DataNodes() {
		report := obs.Nodes[n.Name].Report
		hasPrimaryData := report.Data.State == pg.DirCluster && !report.Data.Standby
		if n.Name != rec.Primary && report.ReleasedTo != "" && hasPrimaryData {
			return n.Name
		}
	}
	return ""
}

// ManualPromotionHint returns instructions for obtaining a primary during a release, in which ram hands the servers
// over to another manager and performs no failover. If a promotion is necessary, the instructions name the running
// standby with the most WAL.
func ManualPromotionHint(rec *state.Record, obs state.Observed) string {
	// No node has been assigned to release its server yet, so the release can still be undone.
	if len(rec.ToRelease()) == 0 {
		return "ram is releasing the servers, so there is no failover: to enable failover again, return to the " +
			"previous revision with ramctrl spec rollback"
	}
	if promoted := PromotedDuringRelease(rec, obs); promoted != "" {
		return fmt.Sprintf("PostgreSQL on node %s is a primary now, and ram is releasing the remaining standbys: "+
			"configure them to replicate from it", promoted)
	}
	better := func(a, b string) bool {
		x := obs.Nodes[a].Report.Server
		y := obs.Nodes[b].Report.Server
		order := cmp.Or(cmp.Compare(x.Timeline, y.Timeline), cmp.Compare(x.LSN, y.LSN))
		if order != 0 {
			return order > 0
		}
		// A released server wins a tie, because ram does not stop it after a manual promotion.
		return rec.Assignments[a].Release() != nil && rec.Assignments[b].Release() == nil
	}
	best := ""
	for _, n := range rec.DataNodes() {
		view := obs.Nodes[n.Name]
		runsAsStandby := n.Name != rec.Primary && view.Running() && view.Report.Server.Recovery
		if !runsAsStandby {
			continue
		}
		if best == "" || better(n.Name, best) {
			best = n.Name
		}
	}
	if best == "" {
		return "ram is releasing the servers, so there is no failover, and no standby responds"
	}
	how := fmt.Sprintf("ram is releasing the servers, so there is no failover: make sure that PostgreSQL on node %s "+
		"has stopped, run ramctrl pause, and then pg_ctl promote on node %s, which has the most WAL", rec.Primary, best)
	if rec.Assignments[best].Release() == nil {
		how += "; leave the cluster paused, because ram would otherwise stop that server"
	}
	return how
}
