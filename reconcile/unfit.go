package reconcile

import "github.com/ramhq/ram/pg"

// warnOfIncompatibleHosts adds a warning for each node whose host does not meet the requirements of the databases.
func (d *reviewer) warnOfIncompatibleHosts() {
	for _, n := range d.nodes {
		node, problem := "node "+n.Name, d.rec.Unfit[n.Name]
		if d.rec.Unfit.Has(n.Name) {
			node += " is unfit to be the primary"
		}
		if found := d.obs.Nodes[n.Name].Report.Databases; found != nil && len(found.Incompatibilities) > 0 {
			problem = pg.DescribeIncompatibilities(found.Incompatibilities)
		}
		if problem != "" {
			d.out.warn("%s: %s", node, problem)
		}
	}
}
