package readiness

import (
	"cmp"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Links returns the connections that a node checks, in the order of the spec. It is empty unless the node is a member
// and in the spec. The result does not depend on which node is the primary or the Raft leader, so it remains valid
// during a failover.
//
// A pair of nodes is checked if one of them votes, or would vote if its site were active. That includes every pair of
// up to six nodes, and keeps the cost linear in larger clusters.
func Links(rec *state.Record, node string) []state.Link { return newMesh(rec).linksOf(node) }

// mesh holds the nodes between which connections are checked.
type mesh struct {
	rec   *state.Record
	nodes []spec.Node
	hubs  []string
}

// newMesh returns the nodes that check connections, which are the members that are in the spec and not retired. The
// mesh is empty without a spec.
func newMesh(rec *state.Record) mesh {
	m := mesh{rec: rec}
	if rec.Spec == nil {
		return m
	}
	for _, n := range rec.Spec.Nodes {
		if _, member := rec.Members[n.Name]; member && rec.Assignments[n.Name].Role() != state.RoleRetired {
			m.nodes = append(m.nodes, n)
		}
	}
	t := rec.Topology()
	// A hub is a node that votes, or would vote if its site were active.
	m.hubs = t.Voters()
	for _, site := range rec.Spec.Sites() {
		m.hubs = append(m.hubs, t.InSite(site).Voters()...)
	}
	return m
}

// linksOf implements Links. A node checks a login to its own server, and the Raft and API ports of its peers. It also
// checks replication from them if it receives WAL, as a server or as a witness.
func (m mesh) linksOf(node string) (links []state.Link) {
	if !slices.ContainsFunc(m.nodes, func(n spec.Node) bool { return n.Name == node }) {
		return nil
	}
	isHub := slices.Contains(m.hubs, node)
	hasServer := m.hasManagedServer(node)
	replicates := hasServer || m.rec.Assignments[node].HasWALStore()
	if hasServer {
		links = append(links, state.Link{To: node, Service: state.ServiceLogin})
	}
	for _, n := range m.nodes {
		includesHub := isHub || slices.Contains(m.hubs, n.Name)
		if n.Name == node || !includesHub {
			// A pair is checked only if one of its nodes votes, or would vote if its site were active (a hub).
			continue
		}
		links = append(links, state.Link{To: n.Name, Service: state.ServiceRaft}, state.Link{To: n.Name, Service: state.ServiceAPI})
		if replicates && m.hasManagedServer(n.Name) {
			links = append(links, state.Link{To: n.Name, Service: state.ServiceReplication})
		}
	}
	return links
}

// hasManagedServer reports whether a node is assigned a server with ram's roles and pg_hba.conf.
func (m mesh) hasManagedServer(node string) bool {
	a := m.rec.Assignments[node]
	if m.rec.SystemID == 0 || !a.HoldsData() {
		return false
	}
	// Another manager has configured a server that is being adopted, and will configure one that is being released.
	return !a.BeingAdopted() && !m.rec.Releasing()
}

// Checkable returns, by node, the links whose result matters now: both ramds report, and the server that the link leads
// to, if any, is running. The other links fail for a reason that is known already.
func Checkable(rec *state.Record, obs state.Observed) map[string][]state.Link {
	m := newMesh(rec)
	all := map[string][]state.Link{}
	isDown := func(l state.Link) bool {
		to := obs.Nodes[l.To]
		toServer := l.Service == state.ServiceReplication || l.Service == state.ServiceLogin
		if !to.Reachable {
			return true
		}
		if !toServer {
			return false
		}
		// A node does not observe its server during a long action. Displayed has the state that the action has reported
		// since.
		stoppedSinceObservation := to.Report.Displayed().Server.State != to.Report.Server.State
		return !to.Running() || stoppedSinceObservation
	}
	for _, n := range m.nodes {
		if !obs.Nodes[n.Name].Reachable {
			continue
		}
		if links := slices.DeleteFunc(m.linksOf(n.Name), isDown); len(links) > 0 {
			all[n.Name] = links
		}
	}
	return all
}

// Unproven returns the part of Checkable that has failed or has not been checked.
func Unproven(rec *state.Record, obs state.Observed) map[string][]state.Link {
	all := map[string][]state.Link{}
	for node, links := range Checkable(rec, obs) {
		results := resultsOf(obs.Nodes[node].Report)
		for _, l := range links {
			if result, known := results[l]; !known || result.Error != "" {
				all[node] = append(all[node], l)
			}
		}
	}
	return all
}

// pathErrors describes the qualities at which a link counts as failed, even if a connection can be established.
var pathErrors = map[state.PathQuality]string{
	state.PathLossy:   "the network loses or delays many packets",
	state.PathBlocked: "the network drops or rejects all packets, or the large ones (MTU)",
}

// resultsOf returns the result of each link that a node has checked. A link with a poor path has failed.
func resultsOf(r state.Report) map[state.Link]state.LinkResult {
	results := make(map[state.Link]state.LinkResult, len(r.Links))
	for _, l := range r.Links {
		l.Error = cmp.Or(l.Error, pathErrors[r.PathTo(l.To, l.Service)])
		results[l.Link] = l
	}
	return results
}

// isRefused reports whether the other host has refused the connection, as it does if no process listens on the port.
// Reports have only the text of the error.
func isRefused(l state.LinkResult) bool { return strings.Contains(l.Error, "connection refused") }

// RamdRefuses reports whether a node's host refuses connections to the API port, and no reachable node fails to
// connect to it for another reason.
//
// The host is then up, but its ramd does not listen. A single failure of another kind makes the result false.
func RamdRefuses(obs state.Observed, node string) bool {
	api := state.Link{To: node, Service: state.ServiceAPI}
	refuses := false
	for _, view := range obs.Nodes {
		for _, l := range view.Report.Links {
			// The check of a link that has worked may be a minute old.
			if !view.Reachable || l.Link != api || l.Error == "" {
				continue
			}
			if !isRefused(l) {
				return false
			}
			refuses = true
		}
	}
	return refuses
}

// APIIsBlocked reports whether some reachable node can connect to the Raft port of a node but not to its API port, and
// nothing shows that the fault is at the connecting node.
func APIIsBlocked(obs state.Observed, node string) bool {
	api := state.Link{To: node, Service: state.ServiceAPI}
	reachesRaft := state.LinkResult{Link: state.Link{To: node, Service: state.ServiceRaft}}
	var failing []state.Report
	othersConnect := false
	for _, view := range obs.Nodes {
		for _, l := range view.Report.Links {
			switch {
			case !view.Reachable || l.Link != api:
			case l.Error == "":
				othersConnect = true
			case isRefused(l):
				return false // a refusal only shows that the ramd was not running at the time
			case slices.Contains(view.Report.Links, reachesRaft):
				// A failure of both ports does not count, because it may date from an outage that has ended.
				failing = append(failing, view.Report)
			}
		}
	}
	if !othersConnect {
		return len(failing) > 0
	}
	// A node that connects to no API port would fail with any other node too.
	return slices.ContainsFunc(failing, connectsToAnyAPI)
}

func connectsToAnyAPI(r state.Report) bool {
	return slices.ContainsFunc(r.Links, func(l state.LinkResult) bool { return l.Service == state.ServiceAPI && l.Error == "" })
}

// Passed returns state.Report.Links for a node whose connections all work. It is for models of a cluster.
func Passed(rec *state.Record, node string) (results []state.LinkResult) {
	for _, l := range Links(rec, node) {
		results = append(results, state.LinkResult{Link: l})
	}
	return results
}
