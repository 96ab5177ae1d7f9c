package guard

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/socket"
)

// copyListeners duplicates the TCP sockets on which a process listens. While a duplicate is open, the port stays open
// even after the process exits. The caller must close the duplicates.
func copyListeners(pid int) ([]int, error) { return socket.Copy(pid, listensForTCP) }

func listensForTCP(socket int) bool {
	listens, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_ACCEPTCONN)
	if err != nil || listens != 1 {
		return false
	}
	protocol, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	return err == nil && protocol == unix.IPPROTO_TCP
}

func closeAll(sockets []int) { socket.CloseAll(sockets) }

// dropNewClients makes the kernel drop the SYN of each new connection to a socket, unless it comes from one of the
// given addresses. Clients retransmit the SYN with backoff, starting after a second, and so wait without an error until
// admitNewClients is called. Existing connections are not affected.
func dropNewClients(socket int, except []netip.Addr) error {
	family, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_DOMAIN)
	if err != nil {
		return err
	}
	filter := newClientsFilter(family == unix.AF_INET6, except)
	return unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}

// admitNewClients undoes dropNewClients.
func admitNewClients(socket int) error {
	return unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)
}

const (
	keepPacket = 1<<32 - 1 // keep the whole packet
	// Offset and bits of the flags in a TCP header.
	atFlags, flagSYN, flagACK = 13, 0x02, 0x10
	// networkHeader is the offset at which a filter finds the IP header (SKF_NET_OFF). Offset zero is the TCP header.
	networkHeader = 1<<32 - 0x100000
	// Offsets of the source address in the IPv4 and IPv6 headers.
	atSender4, atSender6 = 12, 8
)

// newClientsFilter returns a BPF program that drops packets with SYN and without ACK, except from the given addresses.
func newClientsFilter(ipv6 bool, except []netip.Addr) []unix.SockFilter {
	const (
		loadByte, loadWord = unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		and, jumpIfEqual   = unix.BPF_ALU | unix.BPF_AND | unix.BPF_K, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	)
	keep, drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: keepPacket}, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}
	program := []unix.SockFilter{
		{Code: loadByte, K: atFlags},
		{Code: and, K: flagSYN | flagACK},
		{Code: jumpIfEqual, K: flagSYN, Jt: 1},
		keep,
	}
	at := uint32(networkHeader + atSender4)
	if ipv6 {
		at = networkHeader + atSender6
	}
	// For each address, compare the source word by word, and keep the packet if all words are equal. Jt and Jf are the
	// numbers of instructions to skip if a comparison is true or false.
	for _, address := range except {
		address = address.Unmap()
		if address.Is6() != ipv6 {
			continue
		}
		bytes := address.AsSlice()
		words := len(bytes) / 4
		for n := range words {
			skip := uint8(2*(words-1-n) + 1) // the remaining instructions for this address
			program = append(program,
				unix.SockFilter{Code: loadWord, K: at + uint32(4*n)},
				unix.SockFilter{Code: jumpIfEqual, K: binary.BigEndian.Uint32(bytes[4*n:]), Jf: skip})
		}
		program = append(program, keep)
	}
	return append(program, drop)
}
