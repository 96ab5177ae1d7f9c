package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// confirmLimit is how long a standby may leave WAL unconfirmed before the delay counts as evidence that the standby
	// is lost. The limit is less than reportDue, so that two consecutive reports of the primary suffice.
	confirmLimit = 750 * time.Millisecond
	// reportDue is the usual time between two reports of a node.
	reportDue = time.Second
)

// StandbyGone reports whether a standby has stopped confirming the WAL of a working primary because it has failed
// itself. A standby that runs, but cannot reach the primary, is not gone. Nor is one that replicates without its ramd.
// "Zones" in ../planner/DESIGN.md explains how a lost zone is distinguished from a stalled link to it.
func StandbyGone(rec *state.Record, obs state.Observed, node string) bool {
	view := obs.Nodes[node]
	if view.UnconfirmedFor <= confirmLimit {
		// The primary has received a confirmation recently, or awaits none.
		return false
	}
	if obs.Nodes[rec.Primary].NewlyWritable {
		return false // the standby may not have had time to connect
	}
	detect := rec.Spec.Failover.Detect.Std()
	if !view.Reported {
		// The node has not reported to this leader, so SinceReport counts from the election.
		return view.SinceReport >= max(state.FirstReportLimit, detect)
	}
	if view.SinceReport >= max(2*reportDue, detect) {
		return true // the node's reports have stopped too
	}
	// The node still reports, so only its own report can show that it has failed.
	return isDisabled(view.Report)
}

// MayNeedStandIns reports whether commits depend on standbys whose reports are late, but which are not yet unreachable.
// No event marks the moment at which StandbyGone becomes true for such a standby, so the leader then plans frequently.
//
// A stand-in is a standby, such as one in the primary's zone, that confirms commits only while too few of the usual
// synchronous standbys work. The result is false unless commits must survive the loss of a zone.
func MayNeedStandIns(rec *state.Record, obs state.Observed) bool {
	set := rec.Sync.Target()
	punctual := 0
	late := 0
	for _, name := range set.Members {
		switch view := obs.Nodes[name]; {
		case view.SinceReport <= reportDue:
			punctual++
		case view.Reachable:
			late++
		}
	}
	return late > 0 && punctual < set.K && rec.Topology().SurvivesZone()
}

// isDisabled reports whether a node's own report shows that it needs more than a start and a connection in order to
// replicate, such as a clone, a rewind or the repair of a fault.
func isDisabled(r state.Report) bool {
	switch {
	case r.WALStore != nil:
		// The node is a witness, which has only a WAL store.
		return r.WALStore.State == state.StoreFailed
	case r.Data.State != pg.DirCluster, r.Data.Rewinding:
		return true // the node has no usable data directory
	case r.Activity != nil && r.Activity.Step == state.StepClone:
		return true // the agent is replacing the data
	case r.Activity != nil && r.Activity.Step == state.StepRewind:
		return true // the agent is repairing the data
	case r.Server.State == pg.ServerRunning:
		return !r.Server.Recovery // a server that runs as a primary does not replicate
	case r.Server.State == pg.ServerUnresponsive, r.Server.State == pg.ServerUnknown:
		return true // nothing shows that the server could replicate
	}
	// The server is stopped, starting or stopping.
	if r.Data.WasPrimary() {
		return true // a previous primary must be rewound first
	}
	return r.Problem != nil
}

// MayStayInZone reports whether standbys in the primary's zone may stand in although other zones are not known to be
// lost.
func MayStayInZone(rec *state.Record) bool {
	if rec.Spec.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		return true // the spec prefers availability
	}
	// If commits do not wait for another zone now, stand-ins lose no guarantee.
	return rec.Sync.Target().ConfinedToZone(rec.Topology(), rec.Primary)
}

// OtherZonesLost reports whether only the primary's zone has nodes that can confirm commits. A leader in that zone
// cannot distinguish the loss of the other zones from a stalled link. The result is therefore false while the
// leadership can still be transferred to another zone.
func OtherZonesLost(rec *state.Record, obs state.Observed) bool {
	return otherZonesGone(rec, obs) && !MustLeaveZone(rec, obs)
}

// otherZonesGone is like OtherZonesLost, but trusts the observations of a leader in any zone.
func otherZonesGone(rec *state.Record, obs state.Observed) bool {
	t := rec.Topology()
	local := t.InZoneOf(rec.Primary)
	remainsElsewhere := func(name string) bool {
		return !local[name] && !rec.ReplicationSuspended(name) && !StandbyGone(rec, obs, name)
	}
	return t.SurvivesZone() && !slices.ContainsFunc(t.Confirmers(rec.Primary), remainsElsewhere)
}

// MustLeaveZone reports whether commits wait for the transfer of the Raft leadership to BetterLeader. That is the case
// if the standbys of all other zones appear lost to a leader in the primary's zone. Such a leader cannot distinguish
// their loss from a stalled link, so a leader in another zone must decide whether local standbys may confirm commits
// instead.
func MustLeaveZone(rec *state.Record, obs state.Observed) bool {
	if rec.Spec == nil || MayStayInZone(rec) {
		return false
	}
	local := rec.Topology().InZoneOf(rec.Primary)
	if !local[obs.Leader] {
		return false // the leader is outside the primary's zone already
	}
	if !otherZonesGone(rec, obs) {
		return false
	}
	better := BetterLeader(rec, obs)
	return better != "" && !local[better]
}

// leaderRank orders the voters by their fitness as the Raft leader.
type leaderRank int

const (
	// poorlyConnected is a voter whose own network would delay every decision, or to which a node cannot forward requests.
	poorlyConnected leaderRank = iota
	onPrimaryHost
	inPrimaryZone
	apartFromPrimary
	// apartFromData is a voter in a zone without promotable nodes. It sees both sides of a stalled link between the
	// other zones, and remains when either is lost.
	apartFromData
)

// BetterLeader returns the voter to which the leader should transfer the Raft leadership, or an empty string. If the
// leader is lost together with the primary, the failover must wait for an election.
func BetterLeader(rec *state.Record, obs state.Observed) string {
	if rec.Spec == nil || rec.Primary == "" {
		return ""
	}
	own := rankAsLeader(rec, obs, obs.Leader)
	var better []spec.Node
	for _, m := range obs.Raft {
		view := obs.Nodes[m.Name]
		n, inSpec := rec.Spec.Node(m.Name)
		if !inSpec || !m.Voter {
			continue
		}
		responds := view.Reachable && view.SinceReport < state.FirstReportLimit
		if !responds {
			continue
		}
		if rankAsLeader(rec, obs, m.Name) > own && receivesReports(rec, obs, m.Name) {
			better = append(better, n)
		}
	}
	if len(better) == 0 {
		return ""
	}
	return slices.MinFunc(better, func(a, b spec.Node) int {
		return cmp.Or(
			highestFirst(rankAsLeader(rec, obs, a.Name), rankAsLeader(rec, obs, b.Name)),
			trueFirst(!a.HasData(), !b.HasData()), // no primary will ever run on a host without data
			cmp.Compare(a.Name, b.Name),
		)
	}).Name
}

// receivesReports reports whether a node could receive the other nodes' reports as the leader. The result is false if a
// connection from or to the node's API port is known to fail, and the fault is the node's.
func receivesReports(rec *state.Record, obs state.Observed, node string) bool {
	hasFailed := func(u readiness.Unmet) bool { return u.Need == readiness.Need(state.ServiceAPI) && !u.Unknown }
	return !slices.ContainsFunc(readiness.Of(rec, obs)[node], hasFailed)
}

// rankAsLeader returns how suitable a voter is as the Raft leader. A higher rank is better, because that leader is less
// likely to be lost together with the primary.
func rankAsLeader(rec *state.Record, obs state.Observed, node string) leaderRank {
	zone := rec.Topology().InZoneOf(node)
	switch {
	case obs.PoorlyConnected(rec, node), readiness.APIIsBlocked(obs, node):
		return poorlyConnected
	case node == rec.Primary:
		return onPrimaryHost
	case zone[rec.Primary]:
		return inPrimaryZone
	case len(zone) == 0:
		return apartFromPrimary // the voters are not spread over zones
	case slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool { return zone[n.Name] && n.Promotable() }):
		return apartFromPrimary
	}
	return apartFromData
}

// expectedElsewhere returns a standby outside the zone of the chosen node that has not disconnected from the old
// primary (promised) yet, but shows no sign of failure. With that standby, the new primary's commits could be stored in
// two zones. The result is empty if there is none.
func expectedElsewhere(rec *state.Record, obs state.Observed, in state.FailoverInput, chosen string) string {
	t := rec.Topology().Under(chosen)
	local := t.InZoneOf(chosen)
	confirmers := t.Confirmers(chosen)
	for _, n := range in.Nodes {
		if local[n.Node] {
			continue
		}
		if rec.ReplicationSuspended(n.Node) || !slices.Contains(confirmers, n.Node) {
			continue // the node would not confirm the new primary's commits
		}
		// A failover pushes an assignment to every node, so a node that works reports at once.
		silent := in.WaitedFor >= promiseDelay && obs.Nodes[n.Node].SinceReport > rec.Spec.Failover.Detect.Std()
		if mayStillPromise(n) && !silent {
			return n.Node
		}
	}
	return ""
}
