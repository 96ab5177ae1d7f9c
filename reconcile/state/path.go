package state

import "slices"

// PathQuality is how well the network carries packets between a node and one port of another. It does not depend on the
// process behind the port: a refused connection counts as a response.
type PathQuality string

const (
	// PathGood has recently lost no probe.
	PathGood PathQuality = ""
	// PathSuspect has recently lost probes, but too few to tell a fault from a stall.
	PathSuspect PathQuality = "suspect"
	// PathLossy keeps losing or delaying some probes.
	PathLossy PathQuality = "lossy"
	// PathBlocked has lost or delayed every probe for longer than a stall lasts.
	PathBlocked PathQuality = "blocked"
)

// Poor reports whether the path has a lasting fault.
func (q PathQuality) Poor() bool { return q == PathLossy || q == PathBlocked }

// PathResult is the quality of the path to ServiceReplication or ServicePooler of a node.
type PathResult struct {
	Link
	Quality PathQuality `json:"quality"`
}

// PathTo returns the quality of the path from the reporting node to a service of another. A path that the node does not
// measure counts as good.
func (r Report) PathTo(node string, service Service) PathQuality {
	link := Link{To: node, Service: service}
	if i := slices.IndexFunc(r.Paths, func(p PathResult) bool { return p.Link == link }); i >= 0 {
		return r.Paths[i].Quality
	}
	return PathGood
}

// poorPaths returns the number of the node's paths that are poor.
func (r Report) poorPaths() (count int) {
	for _, p := range r.Paths {
		if p.Quality.Poor() {
			count++
		}
	}
	return count
}

// WellConnected reports whether two nodes report to the leader, and each has a good path to the other's PostgreSQL.
func (o Observed) WellConnected(a, b string) bool {
	reaches := func(from, to string) bool {
		view := o.Nodes[from]
		return view.Reachable && view.Report.PathTo(to, ServiceReplication) == PathGood
	}
	return reaches(a, b) && reaches(b, a)
}

// PoorlyReached returns the sorted names of the nodes that report a poor path to a service of a node. It returns nil
// unless there are at least two, because one node cannot tell at which end the fault is. It also returns nil if that
// node's network is saturated: the cause is then a load, which would follow the service to another node.
func (o Observed) PoorlyReached(node string, service Service) (from []string) {
	for name, view := range o.Nodes {
		if view.Reachable && view.Report.PathTo(node, service).Poor() {
			from = append(from, name)
		}
	}
	if len(from) < 2 || o.Nodes[node].Report.Saturated {
		return nil
	}
	slices.Sort(from)
	return from
}

// PoorlyConnected reports whether a node has a poor path to the PostgreSQL of every other data node that reports, and
// another node reaches one of those well. The fault is then at this node.
func (o Observed) PoorlyConnected(rec *Record, node string) bool {
	own := o.Nodes[node].Report
	if len(own.Paths) == 0 {
		return false
	}
	othersConnect := false
	for _, n := range rec.DataNodes() {
		if n.Name == node || rec.Passive(n.Name) || !o.Nodes[n.Name].Reachable {
			continue
		}
		if !own.PathTo(n.Name, ServiceReplication).Poor() {
			return false
		}
		for other := range o.Nodes {
			isThird := other != node && other != n.Name && !rec.Passive(other)
			othersConnect = othersConnect || isThird && o.WellConnected(other, n.Name)
		}
	}
	return othersConnect
}
