package state

import "time"

// Service is a port of a node, or its logins.
type Service string

const (
	// ServiceRaft is a Raft connection, including its TLS and Raft handshakes.
	ServiceRaft Service = "raft"
	// ServiceAPI is an authenticated call to ramd's API port, which carries reports, leases and health checks.
	ServiceAPI Service = "api"
	// ServiceReplication is a replication connection to PostgreSQL, up to the server's request for the password.
	ServiceReplication Service = "replication"
	// ServiceLogin is a new session of a node's ramd with its own server.
	ServiceLogin Service = "login"
	// ServicePooler is the port of a node's pooler. Only the path to it is measured; see PathResult.
	ServicePooler Service = "pooler"
)

// Link is a connection that a node needs now, or would need after a failover.
type Link struct {
	To      string  `json:"to"`
	Service Service `json:"service"`
}

// LinkResult is the result of the latest check of a Link.
type LinkResult struct {
	Link
	// Error is empty if the connection was established.
	Error string `json:"error,omitempty"`
	// Rejected is set if Error is a response of the other end, so that neither the network nor a firewall is the cause.
	Rejected bool `json:"rejected,omitempty" since:"9"`
}

// LoginFailure is an error with which a server has rejected at least two logins in a row, and which is neither about
// the credentials nor about used-up connections. Open sessions may still work.
type LoginFailure struct {
	Error string `json:"error"`
	// For is the time from the first to the latest of these logins.
	For time.Duration `json:"for_ns"`
}

// UnboundAddress is an item of listen_addresses on which a running server does not listen. PostgreSQL binds its
// addresses only at startup, and starts as long as it can bind one of them.
type UnboundAddress struct {
	Address string `json:"address"`
	// Available is set if a restart would bind it.
	Available bool `json:"available,omitempty"`
}

// Unproven is the state of a server that has not been seen to accept new connections since it started.
type Unproven struct {
	// Error is why the checks fail; empty while their result is unknown.
	Error string `json:"error,omitempty"`
}

// Unserved returns nil if a running server has been seen to serve clients and peers, on all of its addresses. A rolling
// step requires that of the previous node.
func (r Report) Unserved() *Unproven {
	if len(r.Unbound) > 0 {
		return &Unproven{Error: "it does not listen on " + r.Unbound[0].Address}
	}
	return r.Unproven
}
