package failover

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// complete returns the command that carries out a decision: the chosen node becomes the primary, and
// the standbys that can follow it as they are do so at once. The planner deals with the others when
// the new primary runs.
func complete(rec *state.Record, obs state.Observed, in state.FailoverInput, decision state.Decision) *state.CompleteFailover {
	node := decision.Chosen
	cmd := &state.CompleteFailover{Term: rec.Term, Node: node, Decision: state.DecisionRecord{Input: in, Decision: decision}}
	primary := rec.Assignments[node]
	primary.Serial++
	primary.StartPermit = primary.Serial
	// If a newer copy of its data was asked for and has not been made, the present one is used.
	present := obs.Nodes[node].Report.Data.Generation
	if present < primary.Generation && primary.MovedFrom != nil {
		primary.Server.DataDir, primary.MovedFrom = *primary.MovedFrom, nil
	}
	primary.Generation = present
	// Likewise, a restart that was assigned to the standby must not interrupt the primary.
	if started := obs.Nodes[node].Report.StartedSerial; started != 0 {
		primary.Restart = min(primary.Restart, started)
	}
	primary.Role, primary.Term, primary.Upstream = state.RolePrimary, rec.Term, nil
	primary.ShutDownCleanly, primary.CatchUpTo, primary.Rewind, primary.StopReceiver = false, 0, false, false
	primary.FinishReplay = false
	primary.PromoteLSN = cmp.Or(obs.Nodes[node].Report.Server.ReplayLSN, primary.PromoteLSN) // a stopped server reports none
	primary.Settings = maps.Clone(primary.Settings)
	if node != in.OldPrimary.Node {
		cmd.Timeline = nextTimeline(rec, obs)
		if chosen := candidateNamed(in, node); primary.PromoteDiverged || chosen.Damaged() || chosen.Timeline+1 != cmd.Timeline {
			// The new timeline does not continue the one with the number before it. The planner
			// suspects every standby that is more than one timeline behind of having diverged,
			// so skipping a number makes it look at all of them.
			cmd.Timeline++
		}
		primary.Timeline = cmd.Timeline
		set := firstSyncSet(rec.Spec, in, node)
		cmd.Sync = &set
		pgconf.SetSyncSet(primary.Settings, rec.Spec, set)
	}
	cmd.Assignments = []state.NodeAssignment{{Node: node, Assignment: primary}}
	for _, n := range in.Nodes {
		if n.Node == node || !canFollow(n, in, node) {
			continue
		}
		a := rec.Assignments[n.Node]
		a.Serial++
		a.CatchUpTo, a.PromoteLSN = 0, 0
		a.FinishReplay = a.FinishReplay && (n.Unreplayed > 0 || obs.Nodes[n.Node].Report.Server.ReplayPaused)
		a.Upstream = &state.Upstream{Node: node, Host: primary.Server.Host, Port: primary.Server.Port, Slot: pg.SlotName(n.Node)}
		cmd.Assignments = append(cmd.Assignments, state.NodeAssignment{Node: n.Node, Assignment: a})
	}
	return cmd
}

func candidateNamed(in state.FailoverInput, node string) state.Candidate {
	return in.Nodes[slices.IndexFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == node })]
}

// nextTimeline returns a timeline that no server of the cluster has ever been on. PostgreSQL itself
// only knows the timelines that it has seen, and two servers that begin the same one would each take
// the other's WAL for their own.
func nextTimeline(rec *state.Record, obs state.Observed) pg.Timeline {
	last := max(rec.Timeline, 1)
	for _, view := range obs.Nodes {
		last = max(last, view.Report.Server.Timeline, view.Report.Data.Timeline)
	}
	return last + 1
}

// canFollow reports whether n can stream from the chosen node without being rewound.
//
// Nobody is ahead of the old primary, because it has everything that it sent. And if the chosen node
// has the last WAL record of a clean shutdown, nobody can get ahead of it either, so that n follows
// even if it has not promised.
//
// A node with damaged WAL is left to the planner, which repairs it. If the chosen node has damaged WAL,
// nobody follows before its promotion, because it would send that WAL.
func canFollow(n state.Candidate, in state.FailoverInput, node string) bool {
	old := in.OldPrimary
	isDamagedChoice := func(c state.Candidate) bool { return c.Node == node && c.Damaged() }
	if n.Damaged() || slices.ContainsFunc(in.Nodes, isDamagedChoice) {
		return false
	}
	if node == old.Node {
		return n.Promised
	}
	chosen := candidateNamed(in, node)
	chosenHasAll := old.ShutDownCleanly && chosen.Timeline == old.EndTimeline && chosen.LSN > old.LSN
	return (n.Promised || n.Reachable && chosenHasAll) && n.Timeline == chosen.Timeline && n.LSN <= chosen.LSN
}
