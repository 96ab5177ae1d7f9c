package spec

import "slices"

// validateSites checks that every node or none has a site, and that each site could be the active one. paths are those
// of the nodes.
func (c *Cluster) validateSites(p *problems, paths []string) {
	if len(c.Sites()) == 0 {
		return
	}
	checked := map[string]bool{}
	for i, n := range c.Nodes {
		at := paths[i] + ".site"
		switch {
		case n.Site == "":
			p.errorf(paths[i], "give every node a site, or none", "node %q has no site, but other nodes have one", n.Name)
		case !checked[n.Site] && validateName(p, at, "site", n.Site):
			c.validateSite(p, at, n.Site)
		}
		checked[n.Site] = true
	}
}

// validateSite checks that a site could have the primary and enough synchronous standbys. Only the site in which a new
// cluster starts must have a promotable node. Another site becomes active only on request, so it gets warnings.
func (c *Cluster) validateSite(p *problems, at, site string) {
	nodes := c.SiteNodes(site)
	switch primary := slices.IndexFunc(nodes, Node.Promotable); {
	case primary < 0 && site == c.firstSite():
		p.errorf(at, "give one of its data nodes a priority above 0, or list another site's nodes first",
			"a new cluster starts in site %q, but none of its nodes can become the primary", site)
	case primary < 0:
		p.warnf(at, "give it a data node with a priority above 0; a witness that is to vote belongs in the site of the data "+
			"nodes, in a zone of its own", "site %q can never take over: none of its nodes can become the primary", site)
	case c.Topology().LacksSyncStandbys(nodes[primary].Name):
		p.warnf(at, `add nodes to it, or be prepared to apply mode = "async" after a takeover`,
			"site %q has fewer standbys than sync_standbys, so commits wait while it is active", site)
	}
}
