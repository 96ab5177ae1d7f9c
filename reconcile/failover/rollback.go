package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// This file has the rules for a host whose disks have returned to an earlier state, as after the restore of a snapshot.
// Nothing on that host shows it, so all evidence comes from other nodes and from the cluster state.

// checkWAL determines whether the stopped primary, or the old primary of a failover, still has all WAL that it wrote.
//
// The watermark and every standby on its timeline are evidence against it. After a cold start, the absence of evidence
// is not enough. Each acknowledged write is on k of the n members of a sync set, so n - k + 1 of them must show that
// they are not ahead, as in chooseByPromises. Without synchronous replication, every standby must.
func checkWAL(rec *state.Record, obs state.Observed) state.WALCheck {
	node := liveness.MonitoredNode(rec)
	r, assigned, mark := obs.Nodes[node].Report, rec.Assignments[node], rec.PrimaryWatermark()
	check := state.WALCheck{}
	result := func(s state.WALState, format string, args ...any) state.WALCheck {
		check.State, check.Reason = s, fmt.Sprintf(format, args...)
		return check
	}
	const rolledBack = ", so its disks may have returned to an earlier state"
	unpromoted := r.Data.ControlState != "" && !r.Data.HasControlFileOfPrimary()
	switch {
	case r.Server.State == pg.ServerRunning && !r.Server.Recovery:
		return check
	case unpromoted && mark.Term != 0:
		return result(state.WALBehind, "node %s has the data directory of a standby, although it was promoted"+rolledBack, node)
	case unpromoted:
		check.End.Timeline = assigned.Grant.Timeline // no standby may have WAL of a timeline that it has yet to begin
	case r.WALEnd == nil && !r.ColdStart():
		return check
	case r.WALEnd == nil, *r.WALEnd == state.Position{}:
		return result(state.WALPending, "node %s is reading its WAL", node)
	default:
		check.End = *r.WALEnd
	}
	if mark.Flushed.After(check.End) {
		return result(state.WALBehind, "the WAL of node %s ends at %s, but had reached %s"+rolledBack, node, check.End, mark.Flushed)
	}
	var unseen, starting []string
	nodes := rec.DataNodes()
	for _, name := range walWitnesses(rec) {
		nodes = append(nodes, spec.Node{Name: name})
	}
	for _, n := range nodes {
		if n.Name == node {
			continue
		}
		position, progress := standbyPosition(rec, obs, n)
		if position.After(check.End) && position.Timeline <= max(check.End.Timeline, assigned.Grant.Timeline) {
			return result(state.WALBehind, "node %s has WAL up to %s, which node %s lacks"+rolledBack, n.Name, position, node)
		}
		if progress != positionFinal {
			unseen = append(unseen, n.Name)
		}
		if progress == positionExpected {
			starting = append(starting, n.Name)
		}
	}
	needed := neededStandbys(rec.Sync.CurrentTerm(), unseen)
	// A member that is not needed to show the acknowledged WAL may still have more than the primary.
	starting = slices.DeleteFunc(starting, func(name string) bool {
		return !slices.Contains(needed, name) && !slices.Contains(rec.Sync.Current.Members, name)
	})
	missing := strings.Join(needed, ", ")
	switch {
	case !r.ColdStart():
		return check
	case len(starting) > 0:
		return result(state.WALPending, "the host of node %s has restarted, so its WAL is compared with that of %s once "+
			"PostgreSQL has started there", node, cmp.Or(missing, strings.Join(starting, ", ")))
	case missing == "":
		return check
	}
	return result(state.WALUnproven, "the host of node %s has restarted, and its WAL cannot be compared with that of %s, "+
		"which would show whether it has returned from a snapshot", node, missing)
}

// positionProgress is how much is known about the end of a standby's WAL.
type positionProgress int

const (
	positionUnavailable positionProgress = iota // the node is down or has a problem
	positionExpected                            // the node is starting
	positionFinal
)

// standbyPosition returns how much WAL a standby is known to have while the primary is stopped. The position is zero
// and final for a node that has no usable WAL of the primary's timeline.
func standbyPosition(rec *state.Record, obs state.Observed, n spec.Node) (state.Position, positionProgress) {
	node := n.Name
	view, assigned := obs.Nodes[node], rec.Assignments[node]
	r, server := view.Report, view.Report.Server
	hasOurData := r.Data.State == pg.DirCluster && r.Data.SystemID == rec.SystemID && !rec.PredatesRestore(r.Data)
	switch {
	case assigned.HasWALStore():
		return witnessPosition(rec, obs, node)
	case assigned.Role() != state.RoleStandby, rec.OnOldVersion(node):
		return state.Position{}, positionFinal
	case AwaitingFirstReport(rec, obs, node):
		return state.Position{}, positionExpected
	case !view.Reachable, r.Data.State == pg.DirUnknown:
		return state.Position{}, positionUnavailable
	case assigned.Data.Spooled():
		return spoolPosition(view, assigned)
	case !hasOurData, r.Data.Rewinding, r.Data.WasPrimary(), isPreseeded(r):
		return state.Position{}, positionFinal
	case server.State == pg.ServerStopped && (assigned.Duty.Follow.Rewind || r.Data.Generation < assigned.Data.Generation):
		return state.Position{}, positionFinal // it starts only after the primary
	case server.AwaitedWAL != 0:
		return state.Position{Timeline: r.Data.Timeline, LSN: server.AwaitedWAL}, positionFinal
	}
	position := state.Position{Timeline: server.Timeline, LSN: max(server.LSN, server.DamagedUpTo)}
	switch {
	case view.Running() && server.AllWALRead && !server.Receiver.Streaming():
		return position, positionFinal
	case assigned.Cascaded() && view.StreamingFrom(assigned.Upstream()):
		return position, positionFinal // it receives only WAL that its upstream has, which is checked too
	case assigned.AwaitsDelay(server):
		return position, positionFinal
	case view.Running() && n.ID != 0 && !rec.Topology().MayPromote(n) && r.NotStreamingFor > promiseTimeout:
		return position, positionFinal // it confirms no commits, and its replay may be delayed for hours
	case r.Problem != nil, r.NotStreamingFor > promiseTimeout:
		return position, positionUnavailable
	}
	return position, positionExpected
}

// neededStandbys returns those of the unseen standbys that prevent a conclusion: the members of a set in which k are
// unseen, or all of them if commits did not always wait for a standby.
func neededStandbys(sets []state.SyncSet, unseen []string) []string {
	if !state.Synchronous(sets) {
		return unseen
	}
	for _, set := range sets {
		members := slices.DeleteFunc(slices.Clone(set.Members), func(name string) bool { return !slices.Contains(unseen, name) })
		if len(members) >= set.K {
			return members
		}
	}
	return nil
}

// branchingNeedsConsent reports whether only an operator may let a primary with WALUnproven continue, because the spec
// promises that no acknowledged write is lost.
func branchingNeedsConsent(sets []state.SyncSet, onLoss spec.OnStandbyLoss) bool {
	return state.Synchronous(sets) && onLoss != spec.OnStandbyLossDegrade
}

// startMissingNodes is the next action for an operator if the primary's WAL is unproven or behind.
const startMissingNodes = "start the missing standbys, or continue without them (ramctrl failover --accept-data-loss)"

// checkOldPrimaryWAL amends the decision by the state of the old primary's WAL. An old primary that may lack WAL never
// continues its timeline: it first becomes a standby without an upstream, and then takes part like the others.
func (c *chooser) checkOldPrimaryWAL() {
	old, d := c.in.OldPrimary, &c.decision
	_, promised := c.promiseOf(old.Node)
	withdraw := func() { *d = state.Decision{Format: d.Format, Term: d.Term} }
	branch := func() {
		withdraw()
		d.PromoteDiverged, d.Reason = old.Node, fmt.Sprintf("%s; node %s continues on a new timeline", old.WAL.Reason, old.Node)
	}
	switch old.WAL.State {
	case state.WALPending:
		awaitsStandbys := old.WAL.End != state.Position{}
		switch {
		case d.Chosen != old.Node:
		case awaitsStandbys && c.in.AcceptLoss && !c.expectsPromises():
			branch()
		default:
			withdraw()
			c.wait("%s", old.WAL.Reason)
		}
	case state.WALUnproven:
		switch {
		case d.Chosen != old.Node:
		case c.in.AcceptLoss, !branchingNeedsConsent(c.in.SyncSets, c.in.OnStandbyLoss):
			branch()
		default:
			withdraw()
			c.wait("%s; %s", old.WAL.Reason, startMissingNodes)
		}
	case state.WALBehind:
		noStandby := len(c.promised) == 0 || !c.promised[0].CanBeChosen()
		switch {
		case d.Chosen != "", d.PromoteDiverged != "", c.expectsPromises():
		case c.in.AcceptLoss && noStandby && old.Dead && old.DataIntact:
			branch()
		case c.syncQuorumActive() && !c.in.AcceptLoss:
			c.wait("%s; no standby is known to have every acknowledged write: %s", old.WAL.Reason, startMissingNodes)
		default:
			c.wait("%s; %s", old.WAL.Reason, d.Reason)
		}
	case state.WALBranching:
		switch {
		case !promised:
			withdraw()
			c.wait("%s", old.WAL.Reason)
		case d.Chosen != "" && d.PossibleLoss == "":
			d.PossibleLoss = fmt.Sprintf("any writes that node %s has lost and only a missing standby has", old.Node)
		}
	}
}

// oldPrimaryMayHaveMore reports whether the old primary should be restarted instead of promoting best, because a standby
// may have lost acknowledged writes that the old primary still has.
func (c *chooser) oldPrimaryMayHaveMore(best state.Candidate) bool {
	old := c.in.OldPrimary
	if !c.canRestartOldPrimary() || old.RestartedBefore || c.in.Target != "" || !anyColdStart(c.in) {
		return false
	}
	return old.WAL.End == state.Position{} || old.WAL.End.After(state.Position{Timeline: best.Timeline, LSN: best.LSN})
}

func anyColdStart(in state.FailoverInput) bool {
	return slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Promised && n.ColdStart && !n.NeedsRewind })
}
