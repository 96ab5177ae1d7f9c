package health

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// cluster is the input of the rules.
type cluster struct {
	rec       *state.Record
	obs       state.Observed
	plan      planner.Plan
	hasQuorum bool
	// nodes are those of Nodes, and reachable those among them that are members and report.
	nodes, reachable []node
	// unmet lists the failed and the missing checks of each node: its own faults, then failed connections, then checks
	// without a result (Unknown). Only an entry for a connection has a Peer.
	unmet readiness.Result
	// found has the results of the earlier rules.
	found List
}

// node is the input of a rule for one node.
type node struct {
	*cluster
	name string
	view *state.NodeView
}

func (c *cluster) node(name string) node { return node{c, name, new(c.obs.Nodes[name])} }

func (n node) isMember() bool {
	_, member := n.rec.Members[n.name]
	return member
}

// Of returns the conditions of a cluster: the errors, the warnings and then the notices. The plan must have been computed
// from rec and obs, or be empty if there is no quorum. Only a condition that has an alert has a Since.
func Of(rec *state.Record, obs state.Observed, plan planner.Plan, hasQuorum bool) List {
	c := &cluster{rec: rec, obs: obs, plan: plan, hasQuorum: hasQuorum, unmet: readiness.Of(rec, obs)}
	for _, declared := range Nodes(rec) {
		n := c.node(declared.Name)
		c.nodes = append(c.nodes, n)
		if n.view.Reachable && n.isMember() {
			c.reachable = append(c.reachable, n)
			// These are the conditions that the node has detected itself.
			c.found = append(c.found, List(slices.Clone(n.view.Report.Conditions)).on(n.name)...)
		}
	}
	for _, r := range rules {
		c.apply(r)
	}
	// An alert is a condition whose start has been logged. The cluster state keeps that time.
	for i, found := range c.found {
		if alert, ok := rec.Alerts.Of(found.ID()); ok {
			c.found[i].Since = alert.Since
		}
	}
	// With sorts the list.
	return c.found.With(nil)
}

// apply adds the conditions that one rule finds. A check of the cluster needs a spec, unless it is marked beforeSpec. A
// check of a server needs a running server that has reported its diagnostics.
func (c *cluster) apply(r rule) {
	if r.onCluster != nil && (c.rec.Spec != nil || r.beforeSpec) {
		c.found.add(r.code, r.onCluster(c))
	}
	for _, n := range c.reachable {
		switch {
		case r.onNode != nil:
			c.found.add(r.code, r.onNode(n).on(n.name))
		case r.onServer != nil && isDiagnosed(c.rec.Spec, n.view.Report):
			c.found.add(r.code, r.onServer(c.rec.Spec, n.view.Report).on(n.name))
		}
	}
}

// Nodes returns the nodes of the spec by ID, then the members that are not in the spec.
func Nodes(rec *state.Record) []spec.Node {
	var nodes []spec.Node
	if rec.Spec != nil {
		nodes = spec.NodesByID(rec.Spec.Nodes)
	}
	for _, name := range slices.Sorted(maps.Keys(rec.Members)) {
		if !slices.ContainsFunc(nodes, func(n spec.Node) bool { return n.Name == name }) {
			nodes = append(nodes, spec.Node{Name: name, Host: rec.Members[name].Host})
		}
	}
	return nodes
}
