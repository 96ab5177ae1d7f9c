package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// Ports below 1024 can only be used by root. A connection from such a port of a host shows that root of that host has
// made it, and not another user. These are the ones that IANA has given to nobody.
const (
	firstReserved = 922
	lastReserved  = 952
	unprivileged  = 1024
)

// NewReserved returns an HTTP transport as New does, whose connections come from a reserved port of a host of this
// machine if this process may use one.
func NewReserved(host string) *http.Transport {
	t := New()
	t.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		local, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
		for _, ip := range local { // of which some may not reach addr, such as those of IPv6
			if conn := dialReserved(ctx, ip.Unmap(), addr); conn != nil {
				return conn, nil
			}
		}
		return Dial(ctx, addr)
	}
	return t
}

// dialReserved returns nil if no connection can be made from a reserved port of an address of this host.
func dialReserved(ctx context.Context, local netip.Addr, addr string) net.Conn {
	const ports = lastReserved - firstReserved + 1
	for n, start := 0, rand.IntN(ports); n < ports; n++ {
		from := netip.AddrPortFrom(local, uint16(firstReserved+(start+n)%ports))
		d := net.Dialer{Timeout: DialTimeout, KeepAlive: 5 * time.Second, LocalAddr: net.TCPAddrFromAddrPort(from)}
		conn, err := d.DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn
		}
		if !errors.Is(err, syscall.EADDRINUSE) && !errors.Is(err, syscall.EADDRNOTAVAIL) {
			return nil
		}
	}
	return nil
}

// IsReserved reports whether addr, a host:port, is a port of host that only root can use.
func IsReserved(ctx context.Context, addr, host string) bool {
	ip, portText, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	port, err := strconv.Atoi(portText)
	if err != nil || port <= 0 || port >= unprivileged {
		return false
	}
	from, err := netip.ParseAddr(ip)
	if err != nil {
		return false
	}
	return IsHost(ctx, from, host)
}

// IsHost reports whether an IP address is one of a host, which is a host name or an IP address.
func IsHost(ctx context.Context, ip netip.Addr, host string) bool {
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	return err == nil && slices.ContainsFunc(addrs, func(a netip.Addr) bool { return a.Unmap() == ip.Unmap().WithZone("") })
}
