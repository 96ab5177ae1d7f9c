package failover

import (
	"cmp"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// AllSyncCandidates returns the sync set of all nodes that may replace the given primary. Standbys are always
// configured with the set that they would need as the primary, so that it applies to the first commit after a
// promotion.
func AllSyncCandidates(t spec.Topology, primary string) state.SyncSet {
	r := t.Cluster.Replication
	if r.Mode != spec.ModeQuorum || r.SyncStandbys == 0 {
		return state.SyncSet{}
	}
	return state.SyncSet{K: r.SyncStandbys, Members: t.Under(primary).SyncCandidates(primary)}
}

// SyncSetAmong returns the sync set of a primary for which only some nodes are available, and whether the set has
// enough members. The set has stand-ins only if there are too few sync candidates. It is confined to the primary's zone
// only if no node of another zone is available.
func SyncSetAmong(t spec.Topology, primary string, available func(node string) bool) (set state.SyncSet, enough bool) {
	missing := func(name string) bool { return !available(name) }
	set = AllSyncCandidates(t, primary)
	set.Members = slices.DeleteFunc(set.Members, missing)
	if len(set.Members) < set.K {
		set.Members = t.SyncMembersAmong(primary, slices.DeleteFunc(t.Confirmers(primary), missing))
	}
	return set, len(set.Members) >= set.K
}

// UsesStandIns reports whether a sync set has members that are not sync candidates.
func UsesStandIns(t spec.Topology, primary string, set state.SyncSet) bool {
	candidates := t.SyncCandidates(primary)
	return slices.ContainsFunc(set.Members, func(name string) bool { return !slices.Contains(candidates, name) })
}

// usableSyncSet returns SyncSetAmong the nodes that will follow the chosen node without a rewind.
func usableSyncSet(rec *state.Record, in state.FailoverInput, chosen string) (set state.SyncSet, enough bool) {
	// The old primary counts only if the chosen node has its last WAL record, because the old primary has then not
	// diverged.
	follows := map[string]bool{in.OldPrimary.Node: in.HasShutdownCheckpoint(candidateNamed(in, chosen))}
	for _, n := range in.Nodes {
		mayReplicate := !n.NeedsRewind && !rec.ReplicationSuspended(n.Node)
		follows[n.Node] = mayReplicate && canFollow(n, in, chosen)
	}
	return SyncSetAmong(rec.Topology().Under(chosen), chosen, func(name string) bool { return follows[name] })
}

// firstSyncSet returns the initial sync set of a new primary: the future standbys that cannot have diverged from it.
// The other standbys join the set once they stream on the new timeline. Until then there may be fewer members than a
// commit needs. If too few sync candidates can follow at once, stand-ins replace them, as after the loss of a zone.
//
// When a standby connects, it reports all replayed WAL as flushed, even if the primary does not have that WAL. A
// diverged standby would therefore confirm commits that it can never receive.
// findings/diverged-standby-confirms-commits.sh demonstrates this.
func firstSyncSet(rec *state.Record, obs state.Observed, in state.FailoverInput, primary string) state.SyncSet {
	t := rec.Topology().Under(primary)
	// usable has the nodes that can follow at once. It is used only if it needs stand-ins: nodes other than the usual
	// members, such as one in the primary's zone.
	if usable, enough := usableSyncSet(rec, in, primary); enough && UsesStandIns(t, primary, usable) {
		// Commits are confined to one zone only if no standby of another is about to promise.
		if !usable.ConfinedToZone(t, primary) || expectedElsewhere(rec, obs, in, primary) == "" {
			return usable
		}
	}
	set := AllSyncCandidates(t, primary)
	set.Members = slices.DeleteFunc(set.Members, func(name string) bool {
		// A previous primary that was to continue with its own WAL may already run as a standby, without a rewind.
		n := candidateNamed(in, name)
		hasShownItsWAL := n.Promised && !n.NeedsRewind
		unseenBranch := rec.Assignments[name].KeepsOwnHistory() && !hasShownItsWAL
		return unseenBranch || mayHaveDiverged(in, primary, name)
	})
	return BlockingIfEmpty(set, primary)
}

// BlockingIfEmpty returns set, unless it needs members and has none. PostgreSQL requires a name, so the result is then
// a set that blocks all commits until the first standby has joined it.
func BlockingIfEmpty(set state.SyncSet, primary string) state.SyncSet {
	if set.K > 0 && len(set.Members) == 0 {
		return state.SyncSet{K: 2, Members: []string{primary}} // one name can never give two confirmations
	}
	return set
}

// mayHaveDiverged reports whether a node, when it connects to the new primary, may have WAL that the new primary lacks.
func mayHaveDiverged(in state.FailoverInput, primary, node string) bool {
	n, isCandidate := in.Candidate(node)
	if !isCandidate {
		// node is the old primary.
		if in.HasShutdownCheckpoint(candidateNamed(in, primary)) {
			return false // the new primary has all its WAL
		}
		// A node that has run as a primary is rewound before it connects, which removes its extra WAL. But the old
		// primary may have failed before its own promotion, and is then still a standby. That promotion is certain only
		// if the sync sets of earlier terms have ended, and one of the old primary's term has applied.
		return len(in.PreviousSyncSets) > 0 || !state.Synchronous(in.SyncSets)
	}
	if n.ReceivedUpTo != 0 {
		// ReceivedUpTo is set only if a server that ram did not control may have written the node's WAL. The node joins
		// the sync set once it has passed rejoin.Verify (safety rule S11).
		return true
	}
	if n.NeedsRewind {
		return false // a previous primary is always rewound before it connects
	}
	return !canFollow(n, in, primary)
}

// promiseDelay is how long a failover waits for further promises once it has enough to choose a primary.
const promiseDelay = 100 * time.Millisecond

// latePromise returns a standby for which the failover should wait briefly, or an empty string. Such a standby will
// probably promise (disconnect from the old primary, and report the end of its WAL) in a few milliseconds. If the
// failover completed without that promise, the standby would follow the new primary later, and enter the sync set later
// still. Commits might have to wait until then.
func latePromise(rec *state.Record, obs state.Observed, in state.FailoverInput, chosen string) string {
	if chosen == in.OldPrimary.Node {
		return ""
	}
	usable, _ := usableSyncSet(rec, in, chosen)
	if usable.ConfinedToZone(rec.Topology().Under(chosen), chosen) && in.WaitedFor <= rec.Spec.Failover.Detect.Std() {
		// A standby of another zone decides whether commits are stored in two zones, so it is awaited longer.
		return expectedElsewhere(rec, obs, in, chosen)
	}
	if in.WaitedFor >= promiseDelay {
		return ""
	}
	candidates := AllSyncCandidates(rec.Topology(), chosen)
	late := ""
	following := 0
	for _, n := range in.Nodes {
		if n.Node == chosen || !slices.Contains(candidates.Members, n.Node) {
			continue // the new primary's commits will not wait for this node
		}
		if _, stopped := rec.StoppedReplication[n.Node]; stopped || n.CatchingUp {
			continue // the node will not stream soon
		}
		if n.Promised {
			if !n.NeedsRewind && canFollow(n, in, chosen) {
				following++
			}
			continue
		}
		server := obs.Nodes[n.Node].Report.Server
		aboutToPromise := n.Reachable && server.Recovery && server.AllWALRead
		// Without its promise, a standby that may have diverged is left out of the first sync set.
		if aboutToPromise && mayHaveDiverged(in, chosen, n.Node) {
			late = cmp.Or(late, n.Node)
		}
	}
	if following >= candidates.K {
		return "" // enough standbys follow the new primary to confirm its commits
	}
	return late
}
