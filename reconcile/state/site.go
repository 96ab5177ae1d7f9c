package state

import (
	"slices"

	"github.com/ramhq/ram/spec"
)

// activeSiteIn returns the active site under a spec, which may be nil. It is the site of the primary, so a spec can
// introduce or rename sites, but cannot choose the active one.
func (r *Record) activeSiteIn(c *spec.Cluster) string {
	if c == nil || len(c.Nodes) == 0 || c.Nodes[0].Site == "" {
		return ""
	}
	primary := r.Primary
	switch f := r.Failover; {
	case f != nil && f.Site != "":
		// In a takeover, the site of the target is active before that node is the primary.
		primary = f.Target
	case f != nil:
		primary = f.OldPrimary
	}
	if n, inSpec := c.Node(primary); inSpec {
		return n.Site
	}
	// There is no primary yet, or it was removed from the spec. The active site stays if the spec still has it, and is
	// otherwise the spec's initial one.
	if slices.Contains(c.Sites(), r.ActiveSite) {
		return r.ActiveSite
	}
	return c.Topology().ActiveSite
}

// Passive reports whether the current spec has the node in a passive site.
func (r *Record) Passive(node string) bool {
	if r.ActiveSite == "" {
		return false
	}
	n, inSpec := r.Spec.Node(node)
	return inSpec && n.Site != r.ActiveSite
}
