package endpoint

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/routing/endpoint"
	"github.com/ramhq/ram/reconcile/state"
)

// Heartbeat is sent to the other members by a node that is, or may be, the holder.
type Heartbeat struct {
	// Holder is the sender, with the term in its cluster state. Serving is set if the sender serves the endpoint, and its
	// server or pooler runs.
	Holder  state.EndpointHolder `json:"holder"`
	Serving bool                 `json:"serving,omitempty"`
	// Primary and Leaving are as in endpoint.Evidence.
	Primary string `json:"primary,omitempty"`
	Leaving bool   `json:"leaving,omitempty"`
	// Version identifies Connections, which are all connections to the sender's virtual address. Both are zero if the
	// receiver has that version, or cannot become the holder.
	Version     int64        `json:"version,omitempty"`
	Connections []Connection `json:"connections,omitempty"`
}

// Reply is the response to a Heartbeat.
type Reply struct {
	// Version identifies the list of the sender's connections that the receiver has stored.
	Version int64 `json:"version,omitempty"`
	// Grant is zero unless the receiver is the leader.
	Grant endpoint.Grant `json:"grant,omitzero"`
	// Replaced is the latest term in which the receiver has seen a node other than the sender serve the endpoint. The
	// successor's own heartbeats may be unable to reach a holder that was replaced because of its network.
	Replaced uint64 `json:"replaced,omitempty" since:"9"`
}

// peerState is the exchange of heartbeats with one member. Node.mu guards it.
type peerState struct {
	// pending is set while a heartbeat to the member awaits its reply. confirmed is the Version of its latest reply.
	pending   bool
	confirmed int64
	// version and connections are from the member's own heartbeats.
	version     int64
	connections []Connection
	// received is the member's latest heartbeat.
	received   Heartbeat
	receivedAt time.Time
}

// sentHeartbeat is the latest heartbeat of this node.
type sentHeartbeat struct {
	Heartbeat
	at time.Time
}

// peer returns the state of a member. The caller holds mu.
func (n *Node) peer(name string) *peerState {
	if n.peers[name] == nil {
		n.peers[name] = &peerState{}
	}
	return n.peers[name]
}

// sendHeartbeats sends a heartbeat to each member if one is due, and returns the time until the next one.
func (n *Node) sendHeartbeats(ctx context.Context, rec *state.Record, serving bool) time.Duration {
	timeouts := rec.Timeouts()
	holder := state.EndpointHolder{Node: n.cfg.Node, Term: rec.Endpoint.Term}
	interval := endpoint.HeartbeatInterval(timeouts.Detect)
	unchanged := n.sent.Holder == holder && n.sent.Serving == serving
	if left := interval - time.Since(n.sent.at); left > 0 && unchanged {
		return left
	}
	n.sent.at = time.Now()
	n.sent.Holder = holder
	n.sent.Serving = serving
	n.sent.Primary = rec.Primary
	n.sent.Leaving = n.leaving.Load()
	if n.tenure != nil && n.held.IsValid() {
		n.listConnections()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, member := range rec.Spec.Nodes {
		if _, joined := rec.Members[member.Name]; !joined {
			continue
		}
		peer := n.peer(member.Name)
		// Heartbeats must not pile up for a member that does not respond.
		if peer.pending {
			continue
		}
		// A member in a passive site needs heartbeats only if it could take this address.
		mayHold := member.HasData() && n.held.IsValid() && rec.Spec.Endpoint.AddressIn(member.Site) == n.held
		if rec.Passive(member.Name) && !mayHold {
			continue
		}
		heartbeat := n.sent
		// Only a possible successor needs the connections, in order to reset them.
		needsConnections := mayHold && member.Name != n.cfg.Node && peer.confirmed != heartbeat.Version
		if !needsConnections {
			heartbeat.Version = 0
			heartbeat.Connections = nil
		}
		peer.pending = true
		n.calls.Go(func() { n.send(ctx, member.Name, heartbeat, timeouts) })
	}
	return interval
}

// listConnections puts the connections to the virtual address, which this node must serve, into the next heartbeat.
func (n *Node) listConnections() {
	connections, err := n.connections.list(n.held)
	n.cfg.Warnings.Update(n.cfg.Logger, err, "could not list the connections to the endpoint, which may hang if this host is lost",
		"load the kernel module tcp_diag")
	if err != nil {
		return
	}
	// The version changes only with the list, so that a member receives each list once.
	hasVersion := n.sent.Version != 0
	if hasVersion && slices.Equal(connections, n.sent.Connections) {
		return
	}
	n.sent.Version = n.sent.at.UnixNano()
	n.sent.Connections = connections
}

// send sends one heartbeat to a member, and records the reply.
func (n *Node) send(ctx context.Context, to string, h sentHeartbeat, timeouts state.Timeouts) {
	ctx, cancel := context.WithTimeout(ctx, max(timeouts.Detect, time.Second))
	defer cancel()
	reply, err := n.cfg.Send(ctx, to, h.Heartbeat)
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peer(to)
	p.pending = false
	if err != nil {
		return
	}
	p.confirmed = reply.Version
	n.noteReplaced(reply.Replaced)

	grant := reply.Grant
	before := n.grant
	if grant.Holder.Term == 0 || grant.Holder.Term < before.Holder.Term {
		return // the receiver is not the leader, or its reply is outdated
	}
	grant.Until = h.at.Add(timeouts.Lease) // a lease counts from before its request (S5)
	n.grant = grant
	// A mere extension can wait for the next decision of Run. A new holder, or a lease after an expired one, cannot.
	if grant.Holder != before.Holder || time.Now().After(before.Until) {
		n.decideAgain()
	}
}

// Receive handles a Heartbeat. It never returns an error.
func (n *Node) Receive(_ context.Context, h Heartbeat) (reply Reply, _ error) {
	if n.cfg.Leads() {
		rec := n.cfg.Record()
		reply.Grant = endpoint.Grant{Holder: rec.Endpoint, Revision: rec.Revision}
	}
	if h.Serving {
		n.setAlive(h.Holder)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.Serving && h.Holder.Node != n.cfg.Node {
		n.noteReplaced(h.Holder.Term)
	}
	p := n.peer(h.Holder.Node)
	p.received = h
	p.receivedAt = time.Now()
	if h.Version != 0 {
		p.version = h.Version
		p.connections = h.Connections
	}
	reply.Version = p.version
	for name, other := range n.peers {
		if name != h.Holder.Node && other.received.Serving {
			reply.Replaced = max(reply.Replaced, other.received.Holder.Term)
		}
	}
	return reply, nil
}

// noteReplaced records that another node has served the endpoint in a term. The caller holds mu.
func (n *Node) noteReplaced(term uint64) {
	if term > n.replaced {
		n.replaced = term
		n.decideAgain() // this node may have to release the address
	}
}

// connectionsOfOthers returns the connections that the other members had when they last held the address.
func (n *Node) connectionsOfOthers() (all []Connection) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, p := range n.peers {
		all = append(all, p.connections...)
	}
	return all
}
