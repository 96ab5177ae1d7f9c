package spec

import "slices"

// Sites returns the sorted names of the sites; nil if the spec has none.
func (c *Cluster) Sites() []string {
	var sites []string
	for _, n := range c.Nodes {
		if n.Site != "" && !slices.Contains(sites, n.Site) {
			sites = append(sites, n.Site)
		}
	}
	slices.Sort(sites)
	return sites
}

// SiteNodes returns the nodes of a site in order of ID. In a spec without sites, all nodes are in the site "".
func (c *Cluster) SiteNodes(site string) []Node {
	return slices.DeleteFunc(NodesByID(c.Nodes), func(n Node) bool { return n.Site != site })
}

// firstSite returns the site in which a new cluster starts.
func (c *Cluster) firstSite() string {
	if c == nil || len(c.Nodes) == 0 {
		return ""
	}
	return slices.MinFunc(c.Nodes, func(a, b Node) int { return a.ID - b.ID }).Site
}

// Passive reports whether the node is in a site other than the active one. A node that is no longer in the spec has
// no site, and is not passive.
func (t Topology) Passive(n Node) bool { return n.Site != "" && n.Site != t.ActiveSite }

// InSite returns the topology that applies while the given site is active.
func (t Topology) InSite(site string) Topology {
	t.ActiveSite = site
	return t
}

// Under returns the topology that applies while the named node is the primary.
func (t Topology) Under(primary string) Topology {
	if t.ActiveSite == "" {
		return t
	}
	if n, inSpec := t.Cluster.Node(primary); inSpec {
		return t.InSite(n.Site)
	}
	return t
}

// LacksSyncStandbys reports whether the site of a node has too few standbys to confirm that node's commits.
func (t Topology) LacksSyncStandbys(primary string) bool {
	t, standbys := t.Under(primary), 0
	for _, n := range t.Cluster.Nodes {
		if t.MayConfirm(n, primary) {
			standbys++
		}
	}
	r := t.Cluster.Replication
	return r.Mode == ModeQuorum && standbys < r.SyncStandbys
}
