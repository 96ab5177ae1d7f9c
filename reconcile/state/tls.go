package state

// TLSPhase says how the PostgreSQL servers of a cluster use TLS. A cluster goes from one phase to the next when all
// nodes have applied the last one, so a node and a server that are one phase apart always understand each other:
// replication goes on while TLS is introduced, and while it is turned off.
type TLSPhase int

// The phases, in their order.
const (
	// TLSOff is what clusters had before ramd knew TLS.
	TLSOff TLSPhase = iota
	// TLSOffered means that the server has a certificate, and that clients may use TLS.
	TLSOffered
	// TLSVerified means that the node connects to other servers only with TLS, and only if their certificate proves
	// who they are.
	TLSVerified
	// TLSRequired means that the server lets the other nodes in only with TLS.
	TLSRequired
)

// Towards returns the phase after p on the way to another one.
func (p TLSPhase) Towards(other TLSPhase) TLSPhase {
	switch {
	case p < other:
		return p + 1
	case p > other:
		return p - 1
	}
	return p
}

// DescribeChange says what a node that was in phase from does differently.
func (p TLSPhase) DescribeChange(from TLSPhase) string {
	switch {
	case p > from:
		return []string{TLSOffered: "PostgreSQL offers TLS", TLSVerified: "it connects to other nodes with TLS", TLSRequired: "other nodes connect only with TLS"}[p]
	default:
		return []string{TLSOff: "PostgreSQL offers no TLS", TLSOffered: "it connects to other nodes without TLS", TLSVerified: "other nodes may connect without TLS"}[p]
	}
}
