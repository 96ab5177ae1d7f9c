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
	"time"

	"github.com/ramhq/ram/reconcile/state"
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

// Decide returns whether a node serves the endpoint's address (Hold), removes it (Release), or stops renewing it
// (Expire). For Hold, until is the end of the node's lease on the address. rec may be outdated, as it is while a new
// process replays its log. The cluster state alone therefore never suffices to take the address, nor to remove one that
// an earlier process has added.
func Decide(rec *state.Record, h Host, now time.Time) (action Action, until time.Time) {
	if mustRelease(rec, h) {
		return Release, time.Time{}
	}
	if !isHolder(rec, h) {
		// Until the next holder serves, this host refuses connections. If no host had the address, the connections would
		// be dropped, and clients would retry them only after a second.
		return Expire, time.Time{}
	}
	until = leaseOf(rec, h)
	// The cluster state names this node, but neither the leader nor a lease as the primary confirms that now.
	if !until.After(now) {
		return Expire, time.Time{}
	}
	return Hold, until
}

// isDenied reports whether the leader has named another node as the holder.
func isDenied(rec *state.Record, h Host) bool {
	granted := h.Grant.Holder
	// No leader has responded, or its response is older than the cluster state.
	if granted.Term == 0 || granted.Term < rec.Endpoint.Term {
		return false
	}
	return granted.Node != h.Node
}

// isHolder reports whether the cluster state names the node as the holder, and the leader does not contradict it.
func isHolder(rec *state.Record, h Host) bool {
	return rec.Endpoint.Node == h.Node && !isDenied(rec, h)
}

// mustRelease reports whether the node removes the address now, instead of leaving it to its lifetime. h.Served and
// h.Replaced are terms of the endpoint, which increase with each change of its holder.
func mustRelease(rec *state.Record, h Host) bool {
	// This process has never served the endpoint, but an earlier process may have left the address. The address is
	// removed only once the leader has named another holder.
	if h.Served == 0 {
		return isDenied(rec, h)
	}
	successorServes := h.Replaced > h.Served
	if successorServes && !isHolder(rec, h) {
		return true
	}
	// There is no holder whose address could be compared.
	if rec.Endpoint.Node == "" {
		return false
	}
	// If the endpoint has moved to a site with another address, no successor takes this one. Nothing would then reset the
	// connections that this host accepts until the address expires.
	return addressOf(rec, rec.Endpoint.Node) != addressOf(rec, h.Node)
}

// leaseOf returns until when the holder may keep the address: the later of the leader's grant and its lease as the
// primary. It returns the zero time if neither counts.
func leaseOf(rec *state.Record, h Host) time.Time {
	granted := grantedUntil(rec, h)
	if rec.Primary != h.Node {
		return granted
	}
	// The primary's lease is renewed even without a leader. If another host has responded for the address, a leader
	// that the primary cannot reach may have moved a pooled endpoint, so that lease does not count.
	if h.Contested && MayMove(rec) {
		return granted
	}
	if h.PrimaryLease.After(granted) {
		return h.PrimaryLease
	}
	return granted
}

// grantedUntil returns until when the leader's response to a heartbeat permits the node to hold the address, or the
// zero time if that grant does not count.
func grantedUntil(rec *state.Record, h Host) time.Time {
	if h.Grant.Holder != rec.Endpoint {
		return time.Time{} // there is no grant, or it names another holder or term than the node's cluster state
	}
	// A node begins to serve only with the leader's revision, because an earlier spec may have another address.
	servesAlready := h.Served == rec.Endpoint.Term
	if !servesAlready && h.Grant.Revision != rec.Revision {
		return time.Time{}
	}
	return h.Grant.Until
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
