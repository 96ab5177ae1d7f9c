package spec

import "slices"

// MaxVoters is the maximum number of Raft voters. Additional nodes are non-voting members.
const MaxVoters = 5

// Topology gives every node of a spec its vote, its place in the sync set, its upstream and its replication slots.
// Planning, failover and status all derive these from it. It is a small value that caches nothing, and is safe for
// concurrent use.
type Topology struct {
	Cluster *Cluster
	// ActiveSite is the Node.Site of the primary; empty if the spec has no sites.
	ActiveSite string
}

// Topology returns the topology with which a new cluster starts. That of a running cluster comes from its cluster
// state.
func (c *Cluster) Topology() Topology { return Topology{Cluster: c, ActiveSite: c.firstSite()} }

// Voters returns the names of the nodes that vote in Raft, in order of ID: the first MaxVoters of the active site,
// witnesses included. If SpreadsVoters, it skips the nodes that would give their zone half of the votes.
func (t Topology) Voters() []string {
	var names []string
	active := t.Cluster.SiteNodes(t.ActiveSite)
	if t.SpreadsVoters() {
		active = spreadOverZones(active)
	}
	for _, n := range active[:min(len(active), MaxVoters)] {
		names = append(names, n.Name)
	}
	return names
}

// MayPromote reports whether a failover may choose the node. Node.Promotable is the part of this rule that depends only
// on the node.
func (t Topology) MayPromote(n Node) bool { return n.Promotable() && !t.Passive(n) }

// MayConfirm reports whether the node may confirm the commits of the named primary. A commit that only nodes which are
// never promoted have would be lost with the primary, except that a WAL witness passes it on.
func (t Topology) MayConfirm(n Node, primary string) bool {
	isActiveWALWitness := n.IsWALWitness() && !t.Passive(n)
	return n.Name != primary && (t.MayPromote(n) || isActiveWALWitness)
}

// SyncCandidates returns the sorted names of the nodes that form the sync set of the named primary while all nodes are
// available.
func (t Topology) SyncCandidates(primary string) []string {
	return t.withoutCascaded(t.SpanningMembers(primary, t.Confirmers(primary)), primary)
}

// Confirmers returns the sorted names of the nodes that MayConfirm. Those that are not SyncCandidates are stand-ins.
func (t Topology) Confirmers(primary string) []string {
	var names []string
	for _, n := range t.Cluster.Nodes {
		if t.MayConfirm(n, primary) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// KeepsSlots reports whether the node keeps replication slots for other nodes, because it is or may become their
// upstream.
func (t Topology) KeepsSlots(n Node, primary string) bool {
	return n.Name == primary || n.Promotable() || t.feedsOthers(n)
}
