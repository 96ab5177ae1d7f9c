package endpoint

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Connection is a TCP connection from Client to Port of the virtual address.
type Connection struct {
	Client netip.AddrPort `json:"client"`
	Port   uint16         `json:"port"`
}

// tcpCounters change whenever this host accepts a connection, and usually when one ends. They are zero if unknown.
// See https://www.rfc-editor.org/rfc/rfc4022.
type tcpCounters struct{ accepted, established float64 }

func readTCPCounters() tcpCounters {
	self, err := procfs.Self()
	if err != nil {
		return tcpCounters{}
	}
	stats, err := self.Snmp()
	if err != nil || stats.PassiveOpens == nil || stats.CurrEstab == nil {
		return tcpCounters{}
	}
	return tcpCounters{accepted: *stats.PassiveOpens, established: *stats.CurrEstab}
}

// connectionCache has the latest result of connectionsTo, for which the kernel scans its whole table of sockets.
type connectionCache struct {
	ip          netip.Addr
	counters    tcpCounters
	connections []Connection
}

// list is like connectionsTo, but the result may include connections that have ended.
func (c *connectionCache) list(ip netip.Addr) ([]Connection, error) {
	counters := readTCPCounters() // first, so that a connection that the scan misses causes another scan
	if counters.accepted > 0 && counters == c.counters && ip == c.ip {
		return c.connections, nil
	}
	connections, err := connectionsTo(ip)
	if err != nil {
		return nil, err
	}
	*c = connectionCache{ip: ip, counters: counters, connections: connections}
	return connections, nil
}

// connectionsTo returns the sorted connections that this host has accepted on an address.
func connectionsTo(ip netip.Addr) ([]Connection, error) {
	sockets, err := netlink.SocketDiagTCP(uint8(familyOf(ip)))
	var all []Connection
	for _, s := range sockets {
		if s.State != netlink.TCP_LISTEN && s.State != netlink.TCP_TIME_WAIT && s.ID.Source.Equal(ip.AsSlice()) {
			client, _ := netip.AddrFromSlice(s.ID.Destination)
			all = append(all, Connection{netip.AddrPortFrom(client.Unmap(), s.ID.DestinationPort), s.ID.SourcePort})
		}
	}
	slices.SortFunc(all, func(a, b Connection) int { return cmp.Or(a.Client.Compare(b.Client), cmp.Compare(a.Port, b.Port)) })
	return all, err
}

// tickle resets the connections that clients still have to an earlier holder of the address, which this host must have.
// It sends each an ACK with a wrong sequence number. The client responds with an ACK that has the right one, and this
// host's kernel, which has no such connection, responds to that with a reset. A connection that does exist on this host
// is unaffected. See https://www.rfc-editor.org/rfc/rfc9293#section-3.5.1; CTDB introduced the technique.
//
// Linux's connection tracking does not translate an ACK outside the window, so that never reaches a client behind NAT.
// It does pass a SYN-ACK, to which the client responds in the same way. See
// https://www.rfc-editor.org/rfc/rfc5961#section-4.2. Both are sent, because other firewalls drop an unexpected SYN-ACK.
func tickle(ip netip.Addr, connections []Connection) error {
	if len(connections) == 0 {
		return nil
	}
	network := "ip6:tcp"
	if ip.Is4() {
		network = "ip4:tcp"
	}
	conn, err := net.ListenIP(network, &net.IPAddr{IP: ip.AsSlice()})
	if err != nil {
		return err
	}
	err = conn.SetWriteDeadline(time.Now().Add(time.Second))
	for _, c := range connections {
		if client := c.Client.Addr(); client.Is4() == ip.Is4() {
			// A client may be unreachable, and the next round tries again.
			for _, flags := range []byte{flagSYN | flagACK, flagACK} {
				_, _ = conn.WriteToIP(emptySegment(ip, c, flags), &net.IPAddr{IP: client.AsSlice()})
			}
		}
	}
	return errors.Join(err, conn.Close())
}

// Control bits of a TCP header.
const flagSYN, flagACK = 0x02, 0x10

// emptySegment returns a TCP header whose sequence and acknowledgment numbers are zero. See RFC 9293, section 3.1.
func emptySegment(from netip.Addr, c Connection, flags byte) []byte {
	const (
		size       = 20
		atOffset   = 12
		atFlags    = 13
		atWindow   = 14
		atChecksum = 16
	)
	header := make([]byte, size)
	binary.BigEndian.PutUint16(header, c.Port)
	binary.BigEndian.PutUint16(header[2:], c.Client.Port())
	header[atOffset] = size / 4 << 4 // the length in 32-bit words, in the upper four bits
	header[atFlags] = flags
	binary.BigEndian.PutUint16(header[atWindow:], 1024)
	sum := uint32(unix.IPPROTO_TCP + size) // with the addresses, this is the pseudo-header of both IPv4 and IPv6
	for word := range slices.Chunk(slices.Concat(from.AsSlice(), c.Client.Addr().AsSlice(), header), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(header[atChecksum:], ^uint16(sum))
	return header
}
