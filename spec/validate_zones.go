package spec

import (
	"fmt"
	"slices"
)

// validateSurvive checks replication.survive. An explicit "zone" is an error if the site in which the cluster starts
// does not allow it; the other sites get only warnings. If survive is omitted, it falls back to "node" instead.
func (c *Cluster) validateSurvive(p *problems) {
	const at = "replication.survive"
	switch r := c.Replication; {
	case r.Survive == SurviveNode, !slices.ContainsFunc(c.Nodes, Node.Promotable):
		// "node" has no requirements, and validateVoters reports a cluster without a promotable node.
	case r.Survive == "":
		c.warnOfUnusedZones(p)
	case r.Survive != SurviveZone:
		p.errorf(at, `write "node" or "zone", or leave it out`, "%q is not a value of survive", r.Survive)
	case r.Mode == ModeAsync:
		p.errorf(at, `write mode = "quorum", or remove survive`, "in async mode, commits do not wait for another zone")
	default:
		first := c.Topology()
		if obstacle, advice := first.zoneObstacle(); obstacle != "" {
			p.errorf(at, advice, "the cluster cannot survive the loss of a zone: %s", obstacle)
		} else if zone := first.zoneThatStopsCommits(); zone != "" {
			p.warnf(at, "add a standby outside that zone, or set wal = true on a witness",
				"after the loss of zone %q, too few standbys remain to confirm commits", zone)
		}
		for _, site := range c.Sites() {
			if obstacle, advice := first.InSite(site).zoneObstacle(); obstacle != "" && site != first.ActiveSite {
				p.warnf(at, advice, "while site %q is active, the cluster cannot survive the loss of a zone: %s", site, obstacle)
			}
		}
	}
}

// warnOfUnusedZones warns if the nodes are in several zones, but the default of survive is SurviveNode.
func (c *Cluster) warnOfUnusedZones(p *problems) {
	t := c.Topology()
	nodes := slices.DeleteFunc(c.SiteNodes(t.ActiveSite), func(n Node) bool { return n.Zone == "" })
	several := slices.ContainsFunc(nodes, func(n Node) bool { return n.Zone != nodes[0].Zone })
	if obstacle, advice := t.zoneObstacle(); several && obstacle != "" {
		p.warnf("node", advice+`; or accept this with survive = "node" in the replication block`,
			"the cluster does not survive the loss of a zone: %s", obstacle)
	}
}

// zoneObstacle returns why the layout of the active site does not allow SurviveZone, and which node to add or move. Both
// are empty if it does, or if the site has no promotable node.
func (t Topology) zoneObstacle() (obstacle, advice string) {
	// l.zones lists up to minZones of the site's zones, and l.promotable of those with a promotable node. With fewer
	// than minZones, one zone has at least half of the votes.
	l, nodes := t.zoneLayout(), t.Cluster.SiteNodes(t.ActiveSite)
	switch {
	case l.unzoned != "":
		return fmt.Sprintf("node %q has no zone", l.unzoned), "set zone on every node"
	case len(l.promotable) == 1:
		advice = "add a node that can become primary in another zone"
		if spare, found := spareNode(slices.DeleteFunc(nodes, func(n Node) bool { return !n.Promotable() })); found {
			advice += fmt.Sprintf(", or move node %q there", spare.Name)
		}
		return fmt.Sprintf("only zone %q has nodes that can become primary", l.promotable[0]), advice
	case len(l.promotable) > 1 && len(l.zones) < minZones:
		advice = "add a node in a third zone (witness = true is enough)"
		if spare, found := spareNode(nodes); found {
			advice += fmt.Sprintf(", or move node %q there", spare.Name)
		}
		return fmt.Sprintf("one of the zones %s holds at least half of the voters", quotedList(l.zones)), advice
	}
	return "", ""
}

// zoneThatStopsCommits returns a zone of the active site without which no primary has enough standbys, or an empty
// string.
func (t Topology) zoneThatStopsCommits() string {
	r, nodes := t.Cluster.Replication, t.Cluster.SiteNodes(t.ActiveSite)
	if r.OnStandbyLoss == OnStandbyLossDegrade {
		return ""
	}
	for _, lost := range nodes {
		zone := lost.Zone
		// Without the name of a primary, MayConfirm selects all promotable nodes and all witnesses that store WAL.
		remaining := slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Zone == zone || !t.MayConfirm(n, "") })
		if len(remaining) <= r.SyncStandbys { // one of them is the primary
			return zone
		}
	}
	return ""
}

// spareNode returns the last of the nodes that shares its zone with another one.
func spareNode(nodes []Node) (spare Node, found bool) {
	seen := map[string]bool{}
	for _, n := range nodes {
		if seen[n.Zone] {
			spare, found = n, true
		}
		seen[n.Zone] = true
	}
	return spare, found
}
