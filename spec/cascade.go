package spec

import "slices"

// DelayParameter is the setting of PostgreSQL that implements Node.Delay.
const DelayParameter = "recovery_min_apply_delay"

// Upstream returns the node from which a standby receives WAL while all nodes are available. relay is the relay of its
// site, or empty for none.
func (t Topology) Upstream(n Node, primary, relay string) string {
	switch {
	case n.Upstream != "":
		return n.Upstream
	case relay != "" && relay != n.Name:
		return relay
	}
	return primary
}

// UsesRelay reports whether the node is in a site that receives WAL through a relay.
func (t Topology) UsesRelay(n Node) bool { return n.HasData() && t.Passive(n) }

// MayRelay reports whether the node may become the relay of its site. A delayed standby may not, because it receives no
// WAL for the length of its delay after each interruption.
func (t Topology) MayRelay(n Node) bool { return t.UsesRelay(n) && n.Upstream == "" && n.Delay == 0 }

// feedsOthers reports whether other standbys may receive WAL from the node while it is a standby.
func (t Topology) feedsOthers(n Node) bool {
	return t.MayRelay(n) || slices.ContainsFunc(t.Cluster.Nodes, func(o Node) bool { return o.Upstream == n.Name })
}

// withoutCascaded removes the cascading standbys from the names of sync candidates, unless fewer than SyncStandbys
// would remain. A standby whose upstream is the primary itself does not cascade.
func (t Topology) withoutCascaded(names []string, primary string) []string {
	direct := names
	for _, n := range t.Cluster.Nodes {
		if n.Upstream != "" && n.Upstream != primary {
			direct = slices.DeleteFunc(slices.Clone(direct), func(name string) bool { return name == n.Name })
		}
	}
	if len(direct) < t.Cluster.Replication.SyncStandbys {
		return names
	}
	return direct
}
