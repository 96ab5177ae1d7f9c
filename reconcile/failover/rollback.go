package failover

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// checkWAL determines whether the stopped primary, or the old primary of a failover, still has all WAL that it wrote. It
// applies promotion.CheckWAL, but first waits for the positions that will be reported shortly.
//
// WAL can be missing if the host's disks have returned to a snapshot. That is possible after any start of ramd (a cold
// start). The evidence is the WAL of the other nodes, and the watermark: a position of the primary that the leader has
// recorded in the cluster state. WAL that the primary wrote without ram is no evidence; see promotion.CheckUnwatchedRun.
// The result has a Reason unless its State is WALComplete.
func checkWAL(rec *state.Record, obs state.Observed) state.WALCheck {
	node := liveness.MonitoredNode(rec)
	report := obs.Nodes[node].Report
	assigned := rec.Assignments[node]
	mark := rec.PrimaryWatermark()
	check := state.WALCheck{}
	result := func(s state.WALState, format string, args ...any) state.WALCheck {
		check.State = s
		check.Reason = fmt.Sprintf(format, args...)
		return check
	}
	const rolledBack = ", so its disks may have returned to an earlier state"
	unpromoted := report.Data.ControlState != "" && !report.Data.HasControlFileOfPrimary()
	switch {
	case report.Server.State == pg.ServerRunning && !report.Server.Recovery:
		// The primary is running, so there is no start to permit.
		return result(state.WALComplete, "")
	case unpromoted && mark.Term != 0:
		// A watermark is recorded only for a primary that has been seen to accept writes.
		return result(state.WALBehind, "node %s has the data directory of a standby, although it was promoted"+rolledBack, node)
	case unpromoted:
		// The node has yet to begin its timeline, so no standby may have any WAL of that timeline.
		check.End.Timeline = assigned.Grant.Timeline
	case report.WALEnd == nil && !report.ColdStart():
		// There is no end of WAL to compare, and only a cold start requires one. A snapshot that includes the host's
		// memory causes no cold start, so a reported end is always compared.
		return result(state.WALComplete, "")
	case report.WALEnd == nil, *report.WALEnd == state.Position{}:
		return result(state.WALPending, "node %s is reading its WAL", node)
	default:
		check.End = *report.WALEnd
	}
	rule, starting := otherHolders(rec, obs)
	own := promotion.Evidence{End: check.End, ColdStart: report.ColdStart()}
	rule, disputing := promotion.CheckUnwatchedRun(rule, own, assigned.Grant.Timeline, report.UnwatchedRun)
	// holders are the nodes that prevent a better result: they have more WAL, or have not shown the end of theirs.
	completeness, holders := promotion.CheckWAL(rule, own, assigned.Grant.Timeline, mark.Flushed)
	var names []string
	for _, e := range holders {
		names = append(names, e.Node)
	}
	// From here on, starting has only the nodes that are worth waiting for.
	starting = slices.DeleteFunc(starting, func(name string) bool {
		if rule.IsMember(name) {
			return false // the node may have confirmed commits
		}
		if completeness == promotion.Unproven && slices.Contains(names, name) {
			return false // the proof needs the node's position
		}
		// Any other node is awaited only briefly, because a new timeline makes its WAL irrelevant.
		return !startsShortly(rec, obs, name)
	})
	switch list := strings.Join(names, ", "); {
	case completeness != promotion.Lost && len(disputing) > 0:
		return result(state.WALDisputed, "PostgreSQL has run on node %s without ram, so that node may lack the WAL that "+
			"node %s has after %s", node, disputing[0].Node, report.UnwatchedRun.Begin)
	case completeness == promotion.Complete:
		return result(state.WALComplete, "")
	case completeness == promotion.Lost && list == "":
		// The evidence is the watermark, and not another node.
		return result(state.WALBehind, "the WAL of node %s ends at %s, but had reached %s"+rolledBack, node, check.End, mark.Flushed)
	case completeness == promotion.Lost:
		return result(state.WALBehind, "node %s has WAL up to %s, which node %s lacks"+rolledBack, list, holders[0].End, node)
	case len(starting) > 0:
		return result(state.WALPending, "the host of node %s has restarted, so its WAL is compared with that of %s once "+
			"PostgreSQL has started there", node, list)
	case completeness == promotion.Acknowledged:
		return result(state.WALAcknowledged, "the host of node %s has restarted, and it has every acknowledged write, but "+
			"%s may have other WAL on its timeline", node, list)
	default:
		return result(state.WALUnproven, "the host of node %s has restarted, and its WAL cannot be compared with that of %s, "+
			"which would show whether it has returned from a snapshot%s", node, list, unverifiedNote(holders))
	}
}

// unverifiedNote explains why a holder counts as missing although its ramd responds. It is empty if there is no such holder.
func unverifiedNote(holders []promotion.Evidence) string {
	for _, e := range holders {
		if e.Holder == promotion.Unverified {
			return fmt.Sprintf(" (node %s counts as missing, because PostgreSQL may have written its WAL without ram)", e.Node)
		}
	}
	return ""
}

// startsShortly reports whether a node that has not shown the end of its WAL is in a state that lasts for seconds at
// most, so that the check of a stopped primary's WAL should wait for the node.
func startsShortly(rec *state.Record, obs state.Observed, node string) bool {
	switch view := obs.Nodes[node]; {
	case AwaitingFirstReport(rec, obs, node):
		return true
	case view.Report.Activity != nil:
		// The node's agent is running an action, which counts as short until it has taken as long as a promise may.
		return view.Report.Activity.For <= promiseTimeout
	case view.Running():
		return !view.Report.Server.Receiver.Streaming() // see standbyPosition for the limit
	default:
		// The agent starts a stopped standby, unless it has another task, such as an upgrade.
		return view.Report.Server.State == pg.ServerStopped && rec.Assignments[node].Task.Kind == state.TaskManage
	}
}

// otherHolders returns how much WAL each data node and WAL witness other than the stopped primary is known to have, as
// the input of promotion.CheckWAL. starting has the nodes that are expected to show the end of their WAL soon.
func otherHolders(rec *state.Record, obs state.Observed) (c *promotion.Case, starting []string) {
	c = &promotion.Case{Sets: state.RuleSets(rec.Sync.CurrentTerm())}
	var names []string
	for _, n := range rec.DataNodes() {
		names = append(names, n.Name)
	}
	for _, name := range append(names, walWitnesses(rec)...) {
		if name == liveness.MonitoredNode(rec) {
			continue
		}
		position, progress := standbyPosition(rec, obs, name)
		e := promotion.Evidence{Node: name, End: position}
		if progress == positionUnverified {
			e = promotion.Evidence{Node: name, Holder: promotion.Unverified, Standing: promotion.Seen, DamagedUpTo: position.LSN}
		}
		switch progress {
		case positionExpected:
			starting = append(starting, name)
		case positionUninvolved:
			// The node has confirmed no commits, but cannot show the end of its WAL soon.
			e.Standing = promotion.Uninvolved
		case positionFinal:
			e.Standing = promotion.Seen
		}
		if rec.Assignments[name].Duty.Kind == state.DutyBranch {
			// The node was a previous primary until this failover, and has had no upstream since. It has thus confirmed
			// no commits of the stopped primary.
			e.Standing = max(e.Standing, promotion.Uninvolved)
		}
		c.Holders = append(c.Holders, e)
	}
	return c, starting
}

// missingForProof returns WALCheck.Missing for an old primary that has become a standby: the nodes that could have an
// acknowledged write which the old primary lacks.
func missingForProof(rec *state.Record, obs state.Observed, in state.FailoverInput) (names []string) {
	c, _ := otherHolders(rec, obs)
	for i, e := range c.Holders {
		if candidateNamed(in, e.Node).Promised {
			// The node has disconnected, so ChoosePrimary compares its WAL with that of the old primary.
			c.Holders[i].Standing = promotion.Promised
			continue
		}
		// ChoosePrimary compares no other node. If such a node may have confirmed commits and has any WAL, it must
		// therefore be treated like a node whose WAL is unknown.
		hasWAL := e.End != state.Position{}
		if hasWAL && e.Standing == promotion.Seen && c.IsMember(e.Node) {
			c.Holders[i].Standing = promotion.Unseen
		}
	}
	old := promotion.Evidence{End: candidateNamed(in, in.OldPrimary.Node).End()}
	for _, e := range c.Against(old).NeededForProof() {
		names = append(names, e.Node)
	}
	return names
}

// positionProgress is how much is known about the end of a standby's WAL.
type positionProgress int

const (
	positionUnavailable positionProgress = iota // the node is down or has a problem
	positionExpected                            // the node is starting
	positionUninvolved                          // see promotion.Uninvolved
	positionUnverified                          // see promotion.Unverified; the LSN is an upper bound
	positionFinal
)

// standbyPosition returns how much WAL a standby is known to have while the primary is stopped. The position is zero
// and final for a node that has no usable WAL of the primary's timeline.
//
// The second result shows how far the position can be trusted: it is final, is expected soon, is unavailable, is only
// an upper bound (unverified), or belongs to a node that has confirmed no commits (uninvolved).
func standbyPosition(rec *state.Record, obs state.Observed, node string) (state.Position, positionProgress) {
	view := obs.Nodes[node]
	assigned := rec.Assignments[node]
	report := view.Report
	server := view.Report.Server
	awaitsRepair := state.NeedsRewind(assigned, report.Data) || report.Data.Generation < assigned.Data.Generation
	switch {
	case assigned.HasWALStore():
		// The node is a witness, which stores WAL without PostgreSQL.
		return witnessPosition(rec, obs, node)
	case assigned.Role() != state.RoleStandby, rec.OnOldVersion(node):
		return state.Position{}, positionFinal // the node does not replicate the primary's WAL
	case AwaitingFirstReport(rec, obs, node):
		return state.Position{}, positionExpected
	case !view.Reachable, report.Data.State == pg.DirUnknown:
		return state.Position{}, positionUnavailable
	case assigned.Data.Spooled():
		// The node's ramd has received WAL that PostgreSQL has yet to replay.
		return spoolPosition(view, assigned)
	case !hasUsableData(rec, node, report):
		return state.Position{}, positionFinal

	// The node's WAL may not be the cluster's (S11), or its data must be repaired.
	case report.Data.ReceivedUpTo != 0:
		return state.Position{LSN: report.Data.ReceivedUpTo}, positionUnverified
	case report.Data.Standing == pg.WALUnproven:
		// The agent stops the server, and then reads the WAL. A problem may keep it from doing so.
		if report.Problem != nil {
			return state.Position{}, positionUnavailable
		}
		return state.Position{}, positionExpected
	case report.Data.WasPrimary():
		return state.Position{}, positionFinal // a previous primary has not streamed since its own term
	case report.Data.Standing == pg.WALPending && server.AllWALRead:
		return state.Position{LSN: server.LSN}, positionUnverified
	case server.State == pg.ServerStopped && awaitsRepair:
		return state.Position{}, positionFinal // the standby starts only after the primary has
	case server.AwaitedWAL != 0:
		// The standby waits for WAL without which it is not consistent.
		return state.Position{Timeline: report.Data.Timeline, LSN: server.AwaitedWAL}, positionUninvolved
	}

	position := state.Position{Timeline: server.Timeline, LSN: max(server.LSN, server.DamagedUpTo)}
	// A standby that has not read all its WAL after promiseTimeout no longer counts as starting.
	overdue := report.NotStreamingFor > promiseTimeout
	switch {
	case server.IsStandby() && server.AllWALRead && !server.Receiver.Streaming():
		return position, positionFinal // the standby has read all its WAL, and receives no more
	case assigned.Cascaded() && view.StreamingFrom(assigned.Upstream()):
		return position, positionFinal // the standby receives only WAL that its upstream has, which is checked too
	case assigned.AwaitsDelay(server):
		return position, positionUninvolved // the delayed replay may take hours
	case overdue && view.Running() && !mayHaveConfirmed(rec, node):
		return position, positionUninvolved // the replay may take hours, and no commit has waited for this standby
	case report.Problem != nil, overdue:
		return position, positionUnavailable
	}
	return position, positionExpected
}

// startMissingNodes is the next action for an operator if the primary's WAL is unproven or behind.
const startMissingNodes = "start the missing standbys, or continue without them (ramctrl failover --accept-data-loss)"

// disputeAdvice returns the next actions for an operator if the WAL of a primary is state.WALDisputed.
func disputeAdvice(primary string) string {
	return fmt.Sprintf("if node %[1]s was not restored from a snapshot, keep its data (ramctrl failover --accept-data-loss "+
		"--to %[1]s); otherwise start any missing standby, and run ramctrl failover", primary)
}

// oldPrimaryMayHaveMore reports whether the old primary should be restarted instead of promoting best, because a standby
// may have lost acknowledged writes that the old primary still has.
func (c *chooser) oldPrimaryMayHaveMore(best state.Candidate) bool {
	old := c.in.OldPrimary
	switch {
	case !old.Restartable():
		return false
	case old.RestartedBefore:
		return false // the old primary has failed again after a restart
	case c.in.Target != "":
		return false // an operator has requested a node
	case !anyColdStart(c.in):
		// Only a standby that has not streamed since its ramd started can have returned from a snapshot.
		return false
	}
	endUnknown := old.WAL.End == state.Position{}
	return endUnknown || old.WAL.End.After(best.End())
}

// anyColdStart reports whether a standby has promised during a cold start. Its disks may then come from a snapshot.
func anyColdStart(in state.FailoverInput) bool {
	return slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Promised && n.ColdStart && !n.NeedsRewind })
}
