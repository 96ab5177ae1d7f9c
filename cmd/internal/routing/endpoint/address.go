package endpoint

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// address is a virtual IP address together with the local interface on whose subnet it is.
type address struct {
	ip   netip.Addr
	link *net.Interface
	// added is set if the interface had the address when it was located, in the form that renew adds. configured is set
	// if the host had it in any other form, so that it belongs to another program.
	added, configured bool
}

// locate finds the interface for a virtual address. It returns an error if the host has none on its subnet.
func locate(ip netip.Addr) (address, error) {
	all, err := netlink.AddrList(nil, familyOf(ip))
	for errors.Is(err, netlink.ErrDumpInterrupted) {
		all, err = netlink.AddrList(nil, familyOf(ip))
	}
	if err != nil {
		return address{}, fmt.Errorf("list the addresses of the host: %w", err)
	}
	a := address{ip: ip}
	linkIndex := 0
	longestPrefix := -1
	for _, own := range all {
		bits, size := own.Mask.Size()
		isVirtual := own.IP.Equal(ip.AsSlice())
		// renew adds the address without a subnet, and with a lifetime.
		addedByRamd := bits == size && own.Flags&unix.IFA_F_PERMANENT == 0
		switch {
		case isVirtual && addedByRamd:
			a.added = true
			linkIndex = own.LinkIndex
			longestPrefix = size
		case isVirtual:
			a.configured = true
		case own.Contains(ip.AsSlice()) && bits > longestPrefix:
			linkIndex = own.LinkIndex
			longestPrefix = bits
		}
	}
	if linkIndex == 0 {
		return a, fmt.Errorf("the address %s is in no subnet of this host: choose one in the subnet of the nodes", ip)
	}
	a.link, err = net.InterfaceByIndex(linkIndex)
	return a, err
}

func familyOf(ip netip.Addr) int {
	if ip.Is4() {
		return unix.AF_INET
	}
	return unix.AF_INET6
}

// forKernel returns the address without a subnet, so that the host does not choose it as the source of connections.
func (a address) forKernel() *netlink.Addr {
	bits := a.ip.BitLen()
	return &netlink.Addr{IPNet: &net.IPNet{IP: a.ip.AsSlice(), Mask: net.CIDRMask(bits, bits)}, LinkIndex: a.link.Index}
}

// renew adds the address or replaces its lifetime, which is rounded up to seconds. The kernel removes it afterwards.
func (a address) renew(lifetime time.Duration) error {
	entry := a.forKernel()
	entry.ValidLft = max(1, int((lifetime+time.Second-1)/time.Second))
	if a.ip.Is4() {
		entry.PreferedLft = entry.ValidLft
	} else {
		// Duplicate address detection would take a second, and fail while a frozen host has the address. Without a
		// preferred lifetime, the address is not chosen as a source (RFC 6724, section 5).
		entry.Flags = unix.IFA_F_NODAD | unix.IFA_F_NOPREFIXROUTE
	}
	if err := netlink.AddrReplace(nil, entry); err != nil {
		return fmt.Errorf("add the address %s to %s: %w", a.ip, a.link.Name, err)
	}
	return nil
}

// removeAddress removes a virtual address that renew has added. It does nothing if the host does not have it.
func removeAddress(ip netip.Addr) error {
	a, err := locate(ip)
	if !a.added {
		return nil
	}
	if err == nil {
		err = netlink.AddrDel(nil, a.forKernel())
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
		return fmt.Errorf("remove the address %s: %w", ip, err)
	}
	return nil
}

// checkPrivileges returns an error if this process cannot add and announce addresses.
func checkPrivileges() error {
	const needed = 1<<unix.CAP_NET_ADMIN | 1<<unix.CAP_NET_RAW
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	sets := [2]unix.CapUserData{}
	if err := unix.Capget(&header, &sets[0]); err != nil || sets[0].Effective&needed != needed {
		return errors.New("ramd needs the capabilities NET_ADMIN and NET_RAW for a virtual address: with the package, " +
			"copy /usr/share/ram/endpoint.conf to /etc/systemd/system/ramd@.service.d/, reload systemd and restart ramd")
	}
	return nil
}
