package spec

import (
	"slices"
	"strings"
	"time"
)

// maxDelay is within the range of DelayParameter, which is a 32-bit number of milliseconds.
const maxDelay = 24 * 24 * time.Hour

func (c *Cluster) validateUpstream(p *problems, at string, n Node) {
	if n.Upstream == "" {
		return
	}
	const another = "name another node, or remove upstream to replicate from the primary"
	upstream, found := c.Node(n.Upstream)
	switch cycle := c.upstreamCycle(n); {
	case !n.HasData():
		p.errorf(at, "remove it, or remove witness = true", "witness %q runs no PostgreSQL, so it has no upstream", n.Name)
	case !found:
		p.errorf(at, another, "there is no node %q to replicate from", n.Upstream)
	case cycle != nil:
		p.errorf(at, "remove one of these upstreams", "the upstreams form a cycle: %s", strings.Join(cycle, " -> "))
	case !upstream.HasData():
		p.errorf(at, another, "node %q is a witness, so it cannot be an upstream", upstream.Name)
	case upstream.Delay != 0:
		p.errorf(at, another, "node %q is delayed, so it would pass on no WAL for %s after each restart or failover",
			upstream.Name, upstream.Delay)
	case upstream.Site != n.Site:
		p.errorf(at, "name a node of the same site, or remove upstream", "node %q is in another site", upstream.Name)
	default:
		c.warnOfUnusedUpstream(p, at, n)
	}
}

// upstreamCycle returns the names along the upstreams of n if they lead back to n, and otherwise nil.
func (c *Cluster) upstreamCycle(n Node) []string {
	path := []string{n.Name}
	for n.Upstream != "" && !slices.Contains(path, n.Upstream) {
		path = append(path, n.Upstream)
		n, _ = c.Node(n.Upstream)
	}
	if n.Upstream != path[0] {
		return nil
	}
	return append(path, n.Upstream)
}

// warnOfUnusedUpstream warns if a node must confirm the commits of some primary, and so cannot use its upstream.
func (c *Cluster) warnOfUnusedUpstream(p *problems, at string, n Node) {
	t := c.Topology()
	for _, primary := range c.Nodes {
		// While its upstream is the primary, the node can both use it and confirm commits.
		if !t.MayPromote(primary) || primary.Name == n.Upstream {
			continue
		}
		// SyncCandidates includes a cascading standby only if there are too few other standbys.
		if c.Replication.Mode == ModeQuorum && slices.Contains(t.SyncCandidates(primary.Name), n.Name) {
			p.warnf(at, "add a standby without an upstream, or remove upstream",
				"upstream has no effect while node %q is the primary, because node %q must confirm its commits",
				primary.Name, n.Name)
			return
		}
	}
}

func (c *Cluster) validateDelay(p *problems, at string, n Node) {
	switch delay := n.Delay.Std(); {
	case delay == 0:
	case !n.HasData():
		p.errorf(at, "remove it, or remove witness = true", "witness %q runs no PostgreSQL, so it has no delay", n.Name)
	case delay < time.Second || delay > maxDelay:
		p.errorf(at, `write a duration such as "1h"`, "delay %s is not between one second and 24 days", n.Delay)
	// The parser sets the priority of a delayed node to 0, unless the spec has another.
	case n.Priority != 0:
		p.errorf(at, "remove priority or delay", "node %q is delayed and never promoted, so its priority must be 0", n.Name)
	case c.Parameter(n, DelayParameter) != "":
		p.errorf(at, "remove the parameter", "delay conflicts with the parameter %s", DelayParameter)
	}
}
