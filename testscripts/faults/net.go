package faults

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Net is the network between hosts. It starts without faults, and each fault lasts until Heal or Repair. It is safe for
// concurrent use, and must be closed with Close.
type Net struct {
	// bridged is set if the hosts have Ethernet devices; see NewBridged.
	bridged bool

	mu     sync.RWMutex // guards the following fields
	ports  map[netip.Addr]*port
	faults map[string]*hostFaults
	cut    map[link]bool
	wans   map[link]*WAN

	forwarders sync.WaitGroup
}

// link is a directed link between two hosts.
type link struct{ from, to string }

// hostFaults are the faults that affect all traffic of one host.
type hostFaults struct {
	cut     bool
	drops   []Drop
	latency time.Duration // added to outgoing packets
	// blocked is the TCP port on which new connections are dropped; zero for none.
	blocked uint16
	// muted drops the host's broadcast and multicast frames.
	muted bool
}

// port is a host's connection to the switch.
type port struct {
	host    string
	tun     *os.File
	delayed chan delayedPacket // closed by the reader of tun
}

type delayedPacket struct {
	due  time.Time
	to   *port
	data []byte
}

// NewNet returns a network without hosts.
func NewNet() *Net {
	return &Net{
		ports: map[netip.Addr]*port{}, faults: map[string]*hostFaults{}, cut: map[link]bool{}, wans: map[link]*WAN{},
	}
}

// attach connects a host and forwards its packets until its device is closed.
func (n *Net) attach(host string, addr netip.Addr, tun *os.File) {
	p := &port{host, tun, make(chan delayedPacket, 4096)}
	n.mu.Lock()
	n.ports[addr] = p
	n.faults[host] = &hostFaults{}
	n.mu.Unlock()
	n.forwarders.Go(func() { n.read(p) })
	n.forwarders.Go(func() { n.deliverDelayed(p) })
}

// Close disconnects all hosts.
func (n *Net) Close() {
	n.mu.RLock()
	ports := slices.Collect(maps.Values(n.ports))
	n.mu.RUnlock()
	for _, p := range ports {
		p.tun.Close()
	}
	n.forwarders.Wait()
}

// read forwards a host's outgoing packets until its device is closed.
func (n *Net) read(p *port) {
	defer close(p.delayed)
	packet := make([]byte, mtu+100)
	for {
		size, err := p.tun.Read(packet)
		if err != nil {
			return
		}
		receivers, payload := n.receivers(p, packet[:size])
		for _, to := range receivers {
			switch delay, passes := n.route(p, to, payload); {
			case !passes:
			case delay > 0:
				select {
				case p.delayed <- delayedPacket{time.Now().Add(delay), to, slices.Clone(packet[:size])}:
				default: // the queue is full; drop the packet
				}
			default:
				_, _ = to.tun.Write(packet[:size])
			}
		}
	}
}

// deliverDelayed delivers delayed packets in order. It drops a packet whose link was cut in the meantime.
func (n *Net) deliverDelayed(p *port) {
	for packet := range p.delayed {
		time.Sleep(time.Until(packet.due))
		n.mu.RLock()
		open := n.open(p, packet.to)
		n.mu.RUnlock()
		if open {
			_, _ = packet.to.tun.Write(packet.data)
		}
	}
}

// receivers returns the ports to which a packet or Ethernet frame is addressed, and the packet in it.
func (n *Net) receivers(from *port, data []byte) (receivers []*port, packet []byte) {
	const version, destination, ipHeader, ethernetHeader = 4, 16, 20, 14
	n.mu.RLock()
	defer n.mu.RUnlock()
	var addr netip.Addr
	switch {
	case len(data) < ipHeader:
	case n.bridged && data[0]&1 == 0:
		addr, packet = netip.AddrFrom4([4]byte(data[2:6])), data[ethernetHeader:] // see hardwareAddress
	case n.bridged:
		for _, to := range n.ports {
			if to != from && !n.faults[from.host].muted {
				receivers = append(receivers, to)
			}
		}
		return receivers, data[ethernetHeader:]
	case data[0]>>4 == version:
		addr, packet = netip.AddrFrom4([4]byte(data[destination:ipHeader])), data
	}
	if to := n.ports[addr]; to != nil {
		receivers = append(receivers, to)
	}
	return receivers, packet
}

// route returns the delay of a packet, and false if it is dropped.
func (n *Net) route(p, to *port, packet []byte) (delay time.Duration, passes bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	from, at := n.faults[p.host], n.faults[to.host]
	if !n.open(p, to) || from.filters(Outbound, to.host, packet) || at.filters(Inbound, p.host, packet) {
		return 0, false
	}
	if wan := n.wans[link{p.host, to.host}]; wan != nil {
		wan.bytes.Add(int64(len(packet)))
		return from.latency + wan.latency, true
	}
	return from.latency, true
}

// open reports whether the link from one host to another is intact. The caller must hold mu.
func (n *Net) open(from, to *port) bool {
	return !n.cut[link{from.host, to.host}] && !n.faults[from.host].cut && !n.faults[to.host].cut
}

// filters decides whether the host drops a packet that it sends to peer or receives from it.
func (f *hostFaults) filters(direction Direction, peer string, packet []byte) bool {
	if f.blocked != 0 && direction == Inbound {
		if header := parseTCP(packet); header.opens && header.destination == f.blocked {
			return true
		}
	}
	return slices.ContainsFunc(f.drops, func(d Drop) bool { return d.drops(direction, peer, packet) })
}

// lost randomly decides whether to drop a packet.
func lost(probability float64) bool { return probability > 0 && rand.Float64() < probability }

// change calls f with mu held.
func (n *Net) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

// of returns a host's faults. It panics if the host is unknown.
func (n *Net) of(host string) *hostFaults {
	f, ok := n.faults[host]
	if !ok {
		panic(fmt.Sprintf("faults: no host %q in this network", host))
	}
	return f
}

// Cut drops all packets to and from the hosts.
func (n *Net) Cut(hosts ...string) {
	n.change(func() {
		for _, host := range hosts {
			n.of(host).cut = true
		}
	})
}

// CutOneWay drops the packets from one host to another. The reverse direction is unaffected.
func (n *Net) CutOneWay(from, to string) {
	n.change(func() { n.cut[link{from, to}] = true })
}

// Split drops all packets between two groups of hosts. Hosts in neither group can reach both.
func (n *Net) Split(one, other []string) {
	n.change(func() {
		for _, a := range one {
			for _, b := range other {
				n.cut[link{a, b}], n.cut[link{b, a}] = true, true
			}
		}
	})
}

// BlockPort drops new connections to one TCP port of a host. Established connections continue, as with a stateful
// firewall.
func (n *Net) BlockPort(host string, port uint16) {
	n.change(func() { n.of(host).blocked = port })
}

// DropBroadcasts drops the broadcast and multicast frames that a host of a bridged network sends, such as the
// announcements of a virtual address.
func (n *Net) DropBroadcasts(host string) {
	n.change(func() { n.of(host).muted = true })
}

// Loss drops a percentage, above 0 and up to 100, of a host's packets in each direction.
func (n *Net) Loss(host string, percent float64) {
	n.Drop(Drop{Host: host, Percent: percent})
}

// Latency delays a host's outgoing packets, and hence each of its round trips.
func (n *Net) Latency(host string, delay time.Duration) {
	n.change(func() { n.of(host).latency = delay })
}

// WAN is the connection between two sites.
type WAN struct {
	latency time.Duration // in each direction
	bytes   atomic.Int64
}

// Bytes returns the total size of the IP packets that have crossed the WAN in either direction.
func (w *WAN) Bytes() int64 { return w.bytes.Load() }

// AddWAN adds a round-trip time between two groups of hosts. It is not a fault, so Heal and Repair keep it. Use Split to
// cut it.
func (n *Net) AddWAN(one, other []string, roundTrip time.Duration) *WAN {
	wan := &WAN{latency: roundTrip / 2}
	n.change(func() {
		for _, a := range one {
			for _, b := range other {
				n.wans[link{a, b}], n.wans[link{b, a}] = wan, wan
			}
		}
	})
	return wan
}

// Repair clears all faults of one host.
func (n *Net) Repair(host string) {
	n.change(func() {
		*n.of(host) = hostFaults{}
		maps.DeleteFunc(n.cut, func(w link, _ bool) bool { return w.from == host || w.to == host })
	})
}

// Heal clears all faults.
func (n *Net) Heal() {
	n.change(func() {
		for _, f := range n.faults {
			*f = hostFaults{}
		}
		clear(n.cut)
	})
}
