package state

import (
	"slices"
	"time"
)

// PathQuality is how well a client on one node can use a port of another.
type PathQuality string

const (
	// PathGood has recently lost no probe.
	PathGood PathQuality = ""
	// PathSuspect has recently lost probes, but too few to tell a fault from a stall.
	PathSuspect PathQuality = "suspect"
	// PathLossy keeps losing or delaying some probes.
	PathLossy PathQuality = "lossy"
	// PathBlocked has failed every probe for longer than a stall lasts.
	PathBlocked PathQuality = "blocked"
	// PathRefused has refused every probe for as long. That is a fault only if the service runs, so the leader's view has
	// PathBlocked or PathGood instead.
	PathRefused PathQuality = "refused"
)

// PathProbeInterval is the longest time between two probes of a path that is not good. PathBlocked and
// PathRefused can outlast their cause by that time.
const PathProbeInterval = 10 * time.Second

// Poor reports whether the path has a lasting fault.
func (q PathQuality) Poor() bool { return q == PathLossy || q == PathBlocked }

// PathResult is the quality of the path to ServiceReplication or ServicePooler of a node.
type PathResult struct {
	Link
	Quality PathQuality `json:"quality"`
	// Error is set if the cause of PathBlocked is the server, and not the network.
	Error string `json:"error,omitempty" since:"8"`
}

// LoginHangs is the PathResult.Error of a server that accepts connections, but does not respond.
const LoginHangs = "the login gets no response"

// Rejected reports whether the server has responded with an error. Neither the network nor its traffic explains that.
func (p PathResult) Rejected() bool { return p.Error != "" && p.Error != LoginHangs }

// PathTo returns the quality of the path from the reporting node to a service of another. A path that the node does not
// measure counts as good.
func (r Report) PathTo(node string, service Service) PathQuality {
	return r.Path(Link{To: node, Service: service}).Quality
}

// Path is like PathTo, but returns the whole result.
func (r Report) Path(link Link) PathResult {
	if i := slices.IndexFunc(r.Paths, func(p PathResult) bool { return p.Link == link }); i >= 0 {
		return r.Paths[i]
	}
	return PathResult{Link: link}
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

// Saturated reports whether a load may be why the node's paths are poor. It would follow a service to another node.
func (v NodeView) Saturated() bool { return v.Reachable && v.Report.Saturated }

// resolvePaths allows for verdicts that may be outdated. PathRefused becomes PathBlocked if the service has run for
// longer than that, and is otherwise no fault of the path. PathBlocked is only PathSuspect if a load has just ended.
func (rs *Reports) resolvePaths(rec *Record, view NodeView, now time.Time) (resolved []PathResult) {
	for _, p := range view.Report.Paths {
		target := rs.of(rec.Members[p.To])
		loadHasEnded := target != nil && !target.latest.Saturated && now.Sub(target.saturatedAt) < PathProbeInterval
		// A past load does not explain why a standby has stopped confirming WAL.
		isStalled := p.To == rec.Primary && view.Report.Server.Recovery && view.UnconfirmedFor >= rec.Timeouts().Detect
		switch {
		case p.Quality == PathBlocked && loadHasEnded && !p.Rejected() && !isStalled:
			p.Quality = PathSuspect
		case p.Quality == PathRefused:
			if target == nil || !target.hasServed(p.Service, PathProbeInterval+3*rec.Timeouts().Detect, now) {
				continue
			}
			p.Quality = PathBlocked
		}
		resolved = append(resolved, p)
	}
	return resolved
}

// hasServed reports whether a recent report shows that a service of the node has run for the given time.
func (n *nodeReports) hasServed(service Service, period time.Duration, now time.Time) bool {
	if now.Sub(n.at) > StreamLossLimit {
		return false
	}
	if service == ServicePooler {
		return n.at.Sub(n.poolerIdleAt) >= period
	}
	return n.at.Sub(n.serverIdleAt) >= period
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
// unless there are at least two, because one node cannot tell at which end the fault is.
func (o Observed) PoorlyReached(node string, service Service) (from []string) {
	for name, view := range o.Nodes {
		if view.Reachable && view.Report.PathTo(node, service).Poor() {
			from = append(from, name)
		}
	}
	if len(from) < 2 {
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
			if isThird && o.WellConnected(other, n.Name) {
				othersConnect = true
			}
		}
	}
	return othersConnect
}
