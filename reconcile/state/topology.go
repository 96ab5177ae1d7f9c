package state

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/spec"
)

// Topology returns the topology of the current spec. Its methods must not be called while Spec is nil.
func (r *Record) Topology() spec.Topology { return r.TopologyOf(r.Spec) }

// TopologyOf returns the topology that this cluster has with the spec c.
func (r *Record) TopologyOf(c *spec.Cluster) spec.Topology {
	return c.Topology().InSite(r.activeSiteIn(c))
}

// ReplicationSuspended reports whether a standby intentionally receives no WAL: an operator has stopped its replication,
// or a major upgrade keeps it on the old version.
func (r *Record) ReplicationSuspended(node string) bool {
	if _, stopped := r.StoppedReplication[node]; stopped {
		return true
	}
	return node != "" && r.OnOldVersion(node)
}

// ConfinedToZone returns spec.Topology.ConfinesToZone for the set.
func (s SyncSet) ConfinedToZone(t spec.Topology, primary string) bool {
	return t.ConfinesToZone(primary, s.K, s.Members)
}

// SingleZone returns the primary's zone if acknowledged commits may exist only there, although the cluster is meant to
// survive its loss. Otherwise it returns an empty string.
func (r *Record) SingleZone() string {
	confined := func(s SyncSet) bool { return s.ConfinedToZone(r.Topology(), r.Primary) }
	if r.Spec == nil || !slices.ContainsFunc(r.Sync.CurrentTerm(), confined) {
		return ""
	}
	primary, _ := r.Spec.Node(r.Primary)
	return primary.Zone
}

// DescribeSingleZone returns the warning for the result of SingleZone.
func DescribeSingleZone(zone string) string {
	return "DURABILITY IS REDUCED: commits are stored only in zone " + zone + ", and would be lost with it"
}

// DataNodes returns the nodes that hold data: first the nodes of the spec, sorted by ID, then the standbys that are
// being removed, sorted by name. Commits may have waited for the latter, so their promises count too.
func (r *Record) DataNodes() []spec.Node {
	nodes := slices.DeleteFunc(spec.NodesByID(r.Spec.Nodes), func(n spec.Node) bool { return !n.HasData() })
	for _, name := range slices.Sorted(maps.Keys(r.Assignments)) {
		if _, inSpec := r.Spec.Node(name); !inSpec && r.Assignments[name].Role() == RoleStandby {
			nodes = append(nodes, spec.Node{Name: name})
		}
	}
	return nodes
}
