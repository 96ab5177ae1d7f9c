package endpoint

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/arp"
	"github.com/mdlayher/ethernet"
	"github.com/mdlayher/ndp"
)

// probeTimeout is how long a probe waits for the response of another host.
const probeTimeout = 300 * time.Millisecond

// hasNeighbors reports whether the link resolves addresses with ARP or NDP. A tunnel does not.
func (a address) hasNeighbors() bool { return len(a.link.HardwareAddr) == len(ethernet.Broadcast) }

// announce makes the hosts of the subnet send the address's packets to this host. See RFC 5227, section 2.3, and RFC
// 4861, section 7.2.6.
func (a address) announce() error {
	if !a.hasNeighbors() {
		return nil
	}
	if a.ip.Is4() {
		client, err := arp.Dial(a.link)
		if err != nil {
			return err
		}
		defer client.Close()
		return a.requestARP(client, a.ip)
	}
	conn, _, err := ndp.Listen(a.link, ndp.Unspecified)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.WriteTo(&ndp.NeighborAdvertisement{
		Override: true, TargetAddress: a.ip,
		Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: a.link.HardwareAddr}},
	}, nil, netip.IPv6LinkLocalAllNodes())
}

// requestARP broadcasts a request for the address.
func (a address) requestARP(client *arp.Client, sender netip.Addr) error {
	unknown := make(net.HardwareAddr, len(a.link.HardwareAddr))
	request, err := arp.NewPacket(arp.OperationRequest, a.link.HardwareAddr, sender, unknown, a.ip)
	if err != nil {
		return err
	}
	return client.WriteTo(request, ethernet.Broadcast)
}

// probe returns the hardware address of another host that has the address, or "" if none responds in time.
func (a address) probe() (other string, err error) {
	switch {
	case !a.hasNeighbors():
	case a.ip.Is4():
		other, err = a.probeARP()
	default:
		other, err = a.probeNDP()
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return "", nil
	}
	return other, err
}

// probeARP sends a request without a sender, which changes no host's cache. See RFC 5227, section 2.1.1.
func (a address) probeARP() (string, error) {
	client, err := arp.Dial(a.link)
	if err != nil {
		return "", err
	}
	defer client.Close()
	err = errors.Join(a.requestARP(client, netip.IPv4Unspecified()), client.SetReadDeadline(time.Now().Add(probeTimeout)))
	if err != nil {
		return "", err
	}
	for {
		reply, _, err := client.Read()
		if err != nil {
			return "", err
		}
		if reply.SenderIP == a.ip && !bytes.Equal(reply.SenderHardwareAddr, a.link.HardwareAddr) {
			return reply.SenderHardwareAddr.String(), nil
		}
	}
}

func (a address) probeNDP() (string, error) {
	group, err := ndp.SolicitedNodeMulticast(a.ip)
	if err != nil {
		return "", err
	}
	conn, _, err := ndp.Listen(a.link, ndp.Unspecified)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	err = errors.Join(conn.WriteTo(&ndp.NeighborSolicitation{
		TargetAddress: a.ip, Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: a.link.HardwareAddr}},
	}, nil, group), conn.SetReadDeadline(time.Now().Add(probeTimeout)))
	for err == nil {
		var message ndp.Message
		message, _, _, err = conn.ReadFrom()
		reply, ok := message.(*ndp.NeighborAdvertisement)
		if !ok || reply.TargetAddress != a.ip {
			continue
		}
		for _, option := range reply.Options {
			if target, ok := option.(*ndp.LinkLayerAddress); ok && !bytes.Equal(target.Addr, a.link.HardwareAddr) {
				return target.Addr.String(), nil
			}
		}
	}
	return "", err
}
