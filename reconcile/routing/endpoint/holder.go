// Package endpoint decides when a node holds and announces the cluster's endpoint, and when a pooled endpoint moves.
// state.Transition makes the endpoint follow the primary. See cmd/internal/routing/endpoint/DESIGN.md.
//
// The endpoint is the cluster's one address for applications, and its holder is the node that serves it. A pooled
// endpoint leads to the holder's PgBouncer, so any data node can hold it. An endpoint without poolers moves only with
// the primary. The terms in this package, other than that of PrimaryLease, are those of state.EndpointHolder, which
// increase with each change of the holder.
package endpoint

import (
	"net/netip"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Grant is the leader's response to a heartbeat. The zero Grant is no response.
type Grant struct {
	// Holder and Revision are from the leader's cluster state.
	Holder   state.EndpointHolder `json:"holder"`
	Revision uint64               `json:"revision"`
	// Until is failover.lease after the heartbeat was sent, on the sender's clock (rule S5).
	Until time.Time `json:"-"`
}

// Host is what a node has observed about itself.
type Host struct {
	Node string
	// Grant is the response to the latest heartbeat that a leader has received.
	Grant Grant
	// PrimaryLease is when the node's lease as the primary of the current term expires; zero if it has none.
	PrimaryLease time.Time
	// Contested is set if another host responded for the address when this node last served it.
	Contested bool
	// Served is the latest term in which this process has served the endpoint.
	Served uint64
	// Replaced is the latest term in which another node is known to have served it.
	Replaced uint64
}

// Action is what a node does with the endpoint.
type Action string

const (
	// Hold serves the endpoint, and renews the address.
	Hold Action = "hold"
	// Release removes the address, because another node holds it.
	Release Action = "release"
	// Expire leaves the address to its lifetime, because no holder is confirmed.
	Expire Action = "expire"
)

// Decide returns a node's action and, for Hold, the end of its lease. rec may be outdated, as it is while a new process
// replays its log, so it never suffices to take the address, nor to remove one that an earlier process has added.
func Decide(rec *state.Record, h Host, now time.Time) (action Action, until time.Time) {
	granted := h.Grant.Holder
	holdsByState := rec.Endpoint.Node == h.Node
	// A grant that is older than the cluster state denies nothing.
	denied := granted.Term > 0 && granted.Term >= rec.Endpoint.Term && granted.Node != h.Node
	notTheHolder := denied || !holdsByState
	hasServed := h.Served > 0
	successorServes := hasServed && h.Replaced > h.Served
	switch {
	case !hasServed && denied:
		return Release, time.Time{} // an earlier process may have left the address
	case successorServes && notTheHolder:
		return Release, time.Time{}
	case hasServed && rec.Endpoint.Node != "" && addressOf(rec, rec.Endpoint.Node) != addressOf(rec, h.Node):
		// The endpoint has moved to a site with another address.
		return Release, time.Time{} // no successor would reset the connections that it accepts meanwhile
	case notTheHolder:
		// Until the next holder serves, this host refuses connections. If no host had the address, they would be
		// dropped, and clients would retry them only after a second.
		return Expire, time.Time{}
	}
	// A node begins to serve only with the leader's revision, because an earlier spec may have another address.
	hasCurrentSpec := h.Grant.Revision == rec.Revision
	servesAlready := h.Served == granted.Term
	if granted == rec.Endpoint && (servesAlready || hasCurrentSpec) {
		until = h.Grant.Until
	}
	// The primary's lease is renewed even while it has no leader. A leader that it cannot reach may have moved a pooled
	// endpoint, though.
	mayHaveMoved := h.Contested && MayMove(rec)
	if rec.Primary == h.Node && h.PrimaryLease.After(until) && !mayHaveMoved {
		until = h.PrimaryLease
	}
	if !until.After(now) {
		return Expire, time.Time{}
	}
	return Hold, until
}

// addressOf returns the virtual address of a node's site, or the zero Addr.
func addressOf(rec *state.Record, node string) netip.Addr {
	n, _ := rec.Spec.Node(node)
	return rec.Spec.Endpoint.AddressIn(n.Site)
}

// HeartbeatInterval returns the time between the holder's heartbeats. Each lists its connections, so a connection that
// is younger than this when the host is lost is not reset by the next holder.
func HeartbeatInterval(detect time.Duration) time.Duration {
	return min(detect/4, 200*time.Millisecond)
}

// Round is one announcement of the address.
type Round struct {
	// Tickle is set if the connections of earlier holders are reset, and Probe if duplicates are searched for.
	Tickle, Probe bool
	// Pause is the time until the next round.
	Pause time.Duration
}

// RoundAt returns the announcement for a node that has held the address for the given time. Rounds are frequent while a
// frozen or partitioned holder may still have the address. They never end, so that a client that was cut off also
// learns of the move.
func RoundAt(held, lease time.Duration) Round {
	if held < lease+2*time.Second {
		return Round{Tickle: true, Pause: min(max(held, 100*time.Millisecond), time.Second)}
	}
	return Round{Tickle: held < lease+5*time.Minute, Probe: true, Pause: 5 * time.Second}
}

// MayMove reports whether the leader can move the endpoint. An endpoint without poolers moves only with the primary.
func MayMove(rec *state.Record) bool {
	return rec.Endpoint.Node != "" && rec.Spec.EndpointIsPooled()
}

// Evidence is what the leader has observed about the holder of a pooled endpoint.
type Evidence struct {
	// SinceService is the time since a heartbeat or a probe last showed that it serves the endpoint.
	SinceService time.Duration
	// SinceHeartbeat is the time since its latest heartbeat, from which the following fields are.
	SinceHeartbeat time.Duration
	// Primary is the primary in its cluster state, to which its pooler leads; empty if there is none or it is unknown.
	Primary string
	// Leaving is set if its pooler is about to be stopped.
	Leaving bool
}

// CauseToMove returns why a pooled endpoint must move, or an empty cause.
func CauseToMove(rec *state.Record, e Evidence) state.MoveCause {
	detect := rec.Timeouts().Detect
	switch {
	case e.Leaving: // an operator's action, which a pause does not prevent
		return state.HolderStops
	case rec.Pause != nil:
		return ""
	case e.SinceService >= detect:
		return state.HolderFailed
	case e.SinceHeartbeat >= detect && rec.Primary != "" && e.Primary != rec.Primary:
		// A pooler works without its ramd, but only with the same primary. An earlier move would close the connections
		// at each restart of ramd.
		return state.HolderOutdated
	}
	return ""
}

// MayBeCutOff reports whether the holder of a pooled endpoint appears to lack a connection to a working primary that
// could replace it. Reports may be outdated, so the caller must confirm that with new checks.
func MayBeCutOff(rec *state.Record, obs state.Observed) bool {
	if rec.Pause != nil || !obs.Nodes[rec.Primary].Running() || Successor(rec, obs) != rec.Primary {
		return false
	}
	holder := obs.Nodes[rec.Endpoint.Node]
	linkFails := slices.ContainsFunc(holder.Report.Links, func(l state.LinkResult) bool {
		return l.To == rec.Primary && l.Service == state.ServiceReplication && l.Error != ""
	})
	// Sessions are checked far more often than links, but also fail for other reasons.
	sessionFails := holder.Report.Endpoint != nil && holder.Report.Endpoint.SessionError != ""
	return holder.Reachable && (linkFails || sessionFails)
}

// BetterConnected returns the node to which a pooled endpoint moves because of the holder's network, or "". Clients need
// a good path to the holder's pooler, and the pooler one to the primary. A fault at the primary is left to the failover.
func BetterConnected(rec *state.Record, obs state.Observed) string {
	holder := rec.Endpoint.Node
	if rec.Pause != nil || rec.Primary == "" || obs.Nodes[holder].Saturated() {
		return ""
	}
	othersReachPrimary := slices.ContainsFunc(rec.Spec.Nodes, func(n spec.Node) bool {
		isThird := n.Name != holder && n.Name != rec.Primary && !rec.Passive(n.Name)
		return isThird && obs.WellConnected(n.Name, rec.Primary)
	})
	farFromPrimary := othersReachPrimary && obs.Nodes[holder].Report.PathTo(rec.Primary, state.ServiceReplication).Poor()
	farFromClients := len(obs.PoorlyReached(holder, state.ServicePooler)) > 0
	if !farFromPrimary && !farFromClients {
		return ""
	}
	successor := Successor(rec, obs)
	if successor == "" {
		return ""
	}
	// If the holder's pooler is cut off by a firewall that all hosts have, or by a stall, the successor's is too.
	for name, view := range obs.Nodes {
		doubtsSuccessor := view.Report.PathTo(successor, state.ServicePooler) != state.PathGood
		if !farFromPrimary && name != holder && view.Reachable && doubtsSuccessor {
			return ""
		}
	}
	return successor
}

// Successor returns the node that replaces a failed holder, or "" if no other node has a working pooler. It avoids a
// node with a poor network, and otherwise prefers the primary: applications then depend on one host instead of two.
func Successor(rec *state.Record, obs state.Observed) (successor string) {
	best := 0
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view := obs.Nodes[n.Name]
		pooler := view.Report.Pooler
		host := view.Report.Endpoint
		poolerWorks := pooler != nil && pooler.Problem == ""
		hostCanHold := host != nil && host.Problem == ""
		usable := view.Reachable && poolerWorks && hostCanHold
		if !usable || n.Name == rec.Endpoint.Node || !rec.MayHoldEndpoint(n.Name) {
			continue
		}
		if rank := rankAsHolder(rec, obs, n.Name); rank > best {
			successor = n.Name
			best = rank
		}
	}
	return successor
}

// rankAsHolder returns a positive number that is higher for a better holder.
func rankAsHolder(rec *state.Record, obs state.Observed, node string) int {
	switch {
	case obs.PoorlyConnected(rec, node), len(obs.PoorlyReached(node, state.ServicePooler)) > 0:
		return 1
	case node == rec.Primary:
		return 4
	case obs.Nodes[node].Report.PathTo(rec.Primary, state.ServiceReplication).Poor():
		return 2
	}
	return 3
}
