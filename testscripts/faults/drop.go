package faults

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
)

// The default TCP ports of a node.
const (
	PostgresPort = 5432
	PoolerPort   = 6432
	RaftPort     = 7400
	APIPort      = 8080
)

// Direction selects packets by their direction, as seen from one host.
type Direction int

// The directions of a Drop.
const (
	BothWays Direction = iota
	Inbound
	Outbound
)

// String describes the direction.
func (d Direction) String() string { return [...]string{"to and from", "to", "from"}[d] }

// Drop is a rule that silently drops packets of one host, including those of established connections, as a stateless
// firewall or a bad cable does. A packet must match every field; a zero field other than Host matches all packets.
type Drop struct {
	Host      string
	Direction Direction
	// Peer is the host at the other end.
	Peer string
	// Ports are TCP ports of Host. They select the connections that Host accepts, but not those that it opens.
	Ports []uint16
	// PeerPorts are TCP ports at the other end. They select the connections that Host opens.
	PeerPorts []uint16
	// Destination is an IPv4 address, such as VirtualAddress.
	Destination string
	// LongerThan is a length in bytes. It selects the packets that a link with this MTU would drop.
	LongerThan int
	// Percent is the probability with which a matching packet is dropped. Zero means 100.
	Percent float64
}

// String describes the rule.
func (d Drop) String() string {
	text := fmt.Sprintf("packets %s %s dropped", d.Direction, d.Host)
	if d.Percent != 0 {
		text = fmt.Sprintf("%g %% of %s", d.Percent, text)
	}
	if len(d.Ports) > 0 {
		text += fmt.Sprintf(", on its ports %v", d.Ports)
	}
	if d.Destination != "" {
		text += ", for the address " + d.Destination
	}
	if d.LongerThan > 0 {
		text += fmt.Sprintf(", if longer than %d bytes", d.LongerThan)
	}
	if d.Peer != "" {
		text += ", with the peer " + d.Peer
	}
	if len(d.PeerPorts) > 0 {
		text += fmt.Sprintf(", on the peer's ports %v", d.PeerPorts)
	}
	return text
}

// Drop adds a rule, which lasts until Heal, or until Repair of its Host. Rules apply independently of each other.
func (n *Net) Drop(rule Drop) {
	n.change(func() {
		faults := n.of(rule.Host)
		faults.drops = append(faults.drops, rule)
	})
}

// drops decides whether the rule drops a packet that Host sends to peer or receives from it.
func (d Drop) drops(direction Direction, peer string, packet []byte) bool {
	if d.Direction != BothWays && d.Direction != direction {
		return false
	}
	if d.Peer != "" && d.Peer != peer {
		return false
	}
	if len(packet) <= d.LongerThan {
		return false
	}
	const destinationAt = 16 // in an IPv4 header
	if d.Destination != "" && netip.AddrFrom4([4]byte(packet[destinationAt:])).String() != d.Destination {
		return false
	}
	header := parseTCP(packet)
	port, peerPort := header.source, header.destination
	if direction == Inbound {
		port, peerPort = peerPort, port
	}
	if !matchesPort(d.Ports, port) || !matchesPort(d.PeerPorts, peerPort) {
		return false
	}
	return d.Percent == 0 || lost(d.Percent/100)
}

func matchesPort(ports []uint16, port uint16) bool {
	return len(ports) == 0 || slices.Contains(ports, port)
}

// tcpHeader is the part of a TCP header by which the switch filters.
type tcpHeader struct {
	source, destination uint16
	// opens is set in the first packet of a connection.
	opens bool
}

// parseTCP returns the header of an IPv4 TCP packet, and the zero value for any other packet.
func parseTCP(packet []byte) tcpHeader {
	const protocol, tcp, flags, syn, ack = 9, 6, 13, 0x02, 0x10
	segment := packet[min(int(packet[0]&0x0f)*4, len(packet)):]
	isTCP := packet[0]>>4 == 4 && len(segment) > flags && packet[protocol] == tcp
	if !isTCP {
		return tcpHeader{}
	}
	return tcpHeader{
		source:      binary.BigEndian.Uint16(segment),
		destination: binary.BigEndian.Uint16(segment[2:]),
		opens:       segment[flags]&(syn|ack) == syn,
	}
}
