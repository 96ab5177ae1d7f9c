package faults

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	deviceName = "ram0"
	// mtu is the jumbo frame size, which reduces the number of packets in a clone.
	mtu = 9000
)

// openTUN creates a TUN device with a /24 address in the calling thread's namespace. Each read from the file returns
// one IP packet sent by the host, and each write delivers one to it. If ethernet is set, it is a TAP device, which has
// Ethernet frames instead, and also an IPv6 address in fd77::/64.
func openTUN(addr netip.Addr, ethernet bool) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	if err := setUp(fd, addr, ethernet); err != nil {
		unix.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), "/dev/net/tun"), nil
}

func setUp(fd int, addr netip.Addr, ethernet bool) error {
	device, err := unix.NewIfreq(deviceName)
	if err != nil {
		return err
	}
	device.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if ethernet {
		device.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, device); err != nil {
		return fmt.Errorf("create the device: %w", err)
	}
	if ethernet {
		if err := setUpEthernet(addr); err != nil {
			return err
		}
	}
	address := func(r *unix.Ifreq) error { return r.SetInet4Addr(addr.AsSlice()) }
	netmask := func(r *unix.Ifreq) error { return r.SetInet4Addr([]byte{255, 255, 255, 0}) }
	size := func(r *unix.Ifreq) error { r.SetUint32(mtu); return nil }
	return errors.Join(
		configure(deviceName, unix.SIOCSIFADDR, address),
		configure(deviceName, unix.SIOCSIFNETMASK, netmask),
		configure(deviceName, unix.SIOCSIFMTU, size),
		bringUp(deviceName),
	)
}

// hardwareAddress returns the Ethernet address of a host, which ends with its IPv4 address.
func hardwareAddress(addr netip.Addr) net.HardwareAddr {
	return append([]byte{2, 0}, addr.AsSlice()...)
}

func setUpEthernet(addr netip.Addr) error {
	device, err := netlink.LinkByName(deviceName)
	if err != nil {
		return err
	}
	ip := net.ParseIP(fmt.Sprintf("fd77::%d", addr.As4()[3]))
	return errors.Join(
		netlink.LinkSetHardwareAddr(device, hardwareAddress(addr)),
		netlink.AddrAdd(device, &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD}),
	)
}

func bringUp(device string) error {
	return configure(device, unix.SIOCSIFFLAGS, func(r *unix.Ifreq) error {
		r.SetUint16(unix.IFF_UP | unix.IFF_RUNNING)
		return nil
	})
}

// configure performs one ioctl on a device in the calling thread's namespace.
func configure(device string, request uint, fill func(*unix.Ifreq) error) error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	r, err := unix.NewIfreq(device)
	if err != nil {
		return err
	}
	if err := fill(r); err != nil {
		return err
	}
	if err := unix.IoctlIfreq(socket, request, r); err != nil {
		return fmt.Errorf("set up the device %s: %w", device, err)
	}
	return nil
}
