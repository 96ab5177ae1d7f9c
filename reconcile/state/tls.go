package state

import "cmp"

// TLSPhase determines how the PostgreSQL servers of a cluster use TLS. A cluster advances to the next phase only when
// all nodes have applied the current one, and adjacent phases are compatible, so replication continues while TLS is
// being enabled or disabled.
type TLSPhase int

// TLS phases, in ascending order.
const (
	// TLSOff means that ramd does not configure TLS.
	TLSOff TLSPhase = iota
	// TLSOffered means that the server has a certificate, and that clients may use TLS.
	TLSOffered
	// TLSVerified means that the node connects to other servers only with TLS, and verifies their certificates.
	TLSVerified
	// TLSRequired means that the server accepts connections from other nodes only with TLS.
	TLSRequired
)

// Towards returns the phase adjacent to p in the direction of other, or p if they are equal.
func (p TLSPhase) Towards(other TLSPhase) TLSPhase { return p + TLSPhase(cmp.Compare(other, p)) }

// DescribeChange describes the effect of entering phase p from the adjacent phase from.
func (p TLSPhase) DescribeChange(from TLSPhase) string {
	switch {
	case p > from:
		return []string{
			TLSOffered: "PostgreSQL offers TLS", TLSVerified: "it connects to other nodes with TLS",
			TLSRequired: "other nodes connect only with TLS",
		}[p]
	default:
		return []string{
			TLSOff: "PostgreSQL offers no TLS", TLSOffered: "it connects to other nodes without TLS",
			TLSVerified: "other nodes may connect without TLS",
		}[p]
	}
}
