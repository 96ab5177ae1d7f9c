package spec

import "slices"

// Survive is the largest failure domain that can be lost without the loss of an acknowledged commit. The zero value
// means SurviveZone if the layout allows it, and SurviveNode otherwise.
type Survive string

const (
	// SurviveNode ignores zones in the choice of voters and synchronous standbys.
	SurviveNode Survive = "node"
	// SurviveZone stores each commit in two zones, and gives no zone half of the votes.
	SurviveZone Survive = "zone"
)

// minZones is the number of zones below which one of them has at least half of the votes.
const minZones = 3

// zoneLayout summarizes the zones of the active site.
type zoneLayout struct {
	// unzoned is a node without a zone, or empty.
	unzoned string
	// zones have any node, and promotable have a promotable node. Each lists at most minZones.
	zones, promotable []string
}

// zoneLayout returns the layout of the active site. If one of its nodes has no zone, only unzoned is set.
func (t Topology) zoneLayout() (l zoneLayout) {
	add := func(zones []string, zone string) []string {
		if len(zones) == minZones || slices.Contains(zones, zone) {
			return zones
		}
		return append(zones, zone)
	}
	for _, n := range t.Cluster.Nodes {
		if t.Passive(n) {
			continue
		}
		if n.Zone == "" {
			return zoneLayout{unzoned: n.Name}
		}
		l.zones = add(l.zones, n.Zone)
		if n.Promotable() {
			l.promotable = add(l.promotable, n.Zone)
		}
	}
	return l
}

// SpreadsVoters reports whether the voters are chosen so that no zone has half of them. Unlike SurvivesZone, it also
// holds in async mode.
func (t Topology) SpreadsVoters() bool {
	l := t.zoneLayout()
	return t.Cluster.Replication.Survive != SurviveNode && len(l.zones) == minZones && len(l.promotable) > 1
}

// SurvivesZone reports whether SurviveZone is in effect in the active site.
func (t Topology) SurvivesZone() bool {
	return t.Cluster.Replication.Mode == ModeQuorum && t.SpreadsVoters()
}

// spreadOverZones returns the nodes from which the voters are taken, in the same order: two of each zone if that gives
// MaxVoters, and otherwise one.
func spreadOverZones(nodes []Node) []Node {
	first := func(perZone int) []Node {
		seen := map[string]int{}
		return slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool {
			seen[n.Zone]++
			return seen[n.Zone] > perZone
		})
	}
	if spread := first(MaxVoters / 2); len(spread) >= MaxVoters {
		return spread
	}
	return first(1)
}

// InZoneOf returns the set of nodes in the zone of the named node, including that node. It is nil unless SpreadsVoters.
func (t Topology) InZoneOf(name string) map[string]bool {
	if !t.SpreadsVoters() {
		return nil
	}
	own, _ := t.Cluster.Node(name)
	local := map[string]bool{}
	for _, n := range t.Cluster.Nodes {
		if n.Zone == own.Zone && n.Site == own.Site {
			local[n.Name] = true
		}
	}
	return local
}

// ConfinesToZone reports whether k of the members can confirm a commit within the primary's zone, although the cluster
// is meant to survive the loss of that zone.
func (t Topology) ConfinesToZone(primary string, k int, members []string) bool {
	if !t.SurvivesZone() {
		return false
	}
	local := t.InZoneOf(primary)
	return len(slices.DeleteFunc(slices.Clone(members), func(name string) bool { return !local[name] })) >= k
}

// SpanningMembers returns the largest part of names in which any SyncStandbys nodes include one outside the primary's
// zone. Of the nodes in that zone it keeps the first SyncStandbys - 1. It keeps all names unless SurvivesZone. The result
// is sorted, and names is not modified.
func (t Topology) SpanningMembers(primary string, names []string) []string {
	names = slices.Clone(names)
	if t.SurvivesZone() {
		local, seen := t.InZoneOf(primary), 0
		names = slices.DeleteFunc(names, func(name string) bool {
			if local[name] {
				seen++
			}
			return local[name] && seen >= t.Cluster.Replication.SyncStandbys
		})
	}
	slices.Sort(names)
	return names
}

// SyncMembersAmong returns the sorted members of a sync set if only the named nodes are available: their
// SpanningMembers, or all of them if those are too few.
func (t Topology) SyncMembersAmong(primary string, names []string) []string {
	if spanning := t.SpanningMembers(primary, names); len(spanning) >= t.Cluster.Replication.SyncStandbys {
		return spanning
	}
	return slices.Sorted(slices.Values(names))
}
