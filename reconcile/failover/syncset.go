package failover

import (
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
	return state.SyncSet{K: r.SyncStandbys, Members: t.SyncCandidates(primary)}
}

// firstSyncSet returns the initial sync set of a new primary: the future standbys that cannot have diverged from it.
// The other standbys join the set once they stream on the new timeline. Until then there may be fewer members than a
// commit needs.
//
// When a standby connects, it reports all replayed WAL as flushed, even if the primary does not have that WAL. A
// diverged standby would therefore confirm commits that it can never receive.
// findings/diverged-standby-confirms-commits.sh demonstrates this.
func firstSyncSet(t spec.Topology, in state.FailoverInput, primary string) state.SyncSet {
	set := AllSyncCandidates(t, primary)
	set.Members = slices.DeleteFunc(set.Members, func(name string) bool { return mayHaveDiverged(in, primary, name) })
	if set.K > 0 && len(set.Members) == 0 {
		// PostgreSQL requires a name. This set blocks all commits until the first standby has joined it.
		return state.SyncSet{K: 2, Members: []string{primary}}
	}
	return set
}

// mayHaveDiverged reports whether a node, when it connects to the new primary, may have WAL that the new primary lacks.
// That is impossible in three cases: the node has stopped replicating and is not ahead; it is a previous primary, which
// is always rewound first; or it is the old primary, and the new one has all WAL up to its clean shutdown.
func mayHaveDiverged(in state.FailoverInput, primary, node string) bool {
	i := slices.IndexFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == node })
	if i < 0 {
		// node is the old primary. It may never have been promoted, unless its own sync set was observed to be the only
		// active set.
		if in.HasShutdownCheckpoint(candidateNamed(in, primary)) {
			return false
		}
		return len(in.PreviousSyncSets) > 0 || !syncQuorumActive(in.SyncSets)
	}
	return !in.Nodes[i].NeedsRewind && !canFollow(in.Nodes[i], in, primary)
}

// promiseDelay is how long a failover waits for further promises once it has enough to choose a primary.
const promiseDelay = 100 * time.Millisecond

// latePromise returns a standby that will probably promise in a few milliseconds, or an empty string. If the failover
// completed without that promise, the standby would follow the new primary later, and enter the sync set later still.
// Commits might have to wait until then.
func latePromise(rec *state.Record, obs state.Observed, in state.FailoverInput, chosen string) string {
	if in.WaitedFor >= promiseDelay || chosen == in.OldPrimary.Node {
		return ""
	}
	candidates := AllSyncCandidates(rec.Topology(), chosen)
	late, following := "", 0
	for _, n := range in.Nodes {
		s := obs.Nodes[n.Node].Report.Server
		_, stopped := rec.StoppedReplication[n.Node]
		switch {
		case n.Node == chosen || !slices.Contains(candidates.Members, n.Node):
		case stopped || n.CatchingUp: // it will not stream soon
		case n.Promised && !n.NeedsRewind && canFollow(n, in, chosen):
			following++
		case late == "" && n.Reachable && !n.Promised && s.Recovery && s.AllWALRead && mayHaveDiverged(in, chosen, n.Node):
			late = n.Node
		}
	}
	if following >= candidates.K {
		return "" // enough standbys follow the new primary to confirm its commits
	}
	return late
}
