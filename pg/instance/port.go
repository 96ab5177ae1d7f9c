package instance

import (
	"bufio"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// CheckPort returns an error wrapping serverlog.ErrPortInUse if the address is in use by any process other than a
// server on one of dataDirs. The error names that process, which PostgreSQL's own error would not. An address that
// this machine does not have, for example behind NAT, is accepted.
func CheckPort(host string, port int, dataDirs ...string) error {
	for _, dir := range dataDirs {
		if guard.Port(dir) == port && MayListen(guard.Postmaster(dir), host, port) {
			return nil
		}
	}
	address := net.JoinHostPort(host, strconv.Itoa(port))
	listener, err := net.Listen("tcp", address)
	if err == nil {
		return listener.Close()
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	if _, holder := PortHolder(host, port); holder != "" {
		address += " (" + holder + ")"
	}
	return fmt.Errorf("%w: %s; stop it or change ports.postgres", serverlog.ErrPortInUse, address)
}

// CheckAllAddresses returns an error wrapping serverlog.ErrPortInUse if a process other than own listens on the port at
// any address. own is a PID, or zero for none. PostgreSQL and PgBouncer would nevertheless start with the address "*",
// but listen only in the other address family.
func CheckAllAddresses(port, own int) error {
	others := listeningAt("", port)
	if own != 0 {
		open, err := openFiles(own)
		if err != nil {
			return nil // its sockets cannot be distinguished
		}
		others = slices.DeleteFunc(others, func(socket string) bool { return slices.Contains(open, socket) })
	}
	if len(others) == 0 {
		return nil
	}
	_, holder := holderOf(others)
	return fmt.Errorf("%w: port %d is needed on all addresses of the host, but one is taken (%s); stop that process or "+
		"choose another port", serverlog.ErrPortInUse, port, holder)
}

func openFiles(pid int) ([]string, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return nil, err
	}
	return proc.FileDescriptorTargets()
}

// MayListen reports whether the postmaster pid listens on the address, and returns true if the process cannot be
// inspected. Comparing ports is not enough, because a server may listen on the same port at another address of this
// host.
func MayListen(pid int, host string, port int) bool {
	// PostgreSQL sets IPV6_V6ONLY, so each of its sockets serves one address family.
	tables := socketTables
	if ip := net.ParseIP(host); ip.To4() != nil {
		tables = []string{ipv4Table}
	} else if ip != nil {
		tables = []string{ipv6Table}
	}
	open, err := openFiles(pid)
	return err != nil || slices.ContainsFunc(tables, func(table string) bool {
		return overlap(open, listening(table, host, port))
	})
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) })
}

// PortHolder returns the process that listens on an address, and a description such as "process 4711, postgres". The
// description is empty if there is none. Only root can identify the processes of other users; otherwise pid is zero.
func PortHolder(host string, number int) (pid int, description string) {
	return holderOf(listeningAt(host, number))
}

// listeningAt is like listening, for both address families. An empty host matches every address.
func listeningAt(host string, number int) []string {
	return append(listening(ipv4Table, host, number), listening(ipv6Table, host, number)...)
}

// holderOf is PortHolder for the sockets that listening has returned.
func holderOf(sockets []string) (pid int, description string) {
	if len(sockets) == 0 {
		return 0, ""
	}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if open, _ := p.FileDescriptorTargets(); overlap(open, sockets) {
			return p.PID, fmt.Sprintf("process %d, %s", p.PID, programName(p))
		}
	}
	return 0, "a process of another user"
}

// programName returns the name of a process. The kernel truncates that name to 15 characters, so programName prefers
// the name from the command line if it begins with the kernel's name.
func programName(p procfs.Proc) string {
	name, _ := p.Comm()
	if args, _ := p.CmdLine(); len(args) > 0 && strings.HasPrefix(filepath.Base(args[0]), name) {
		return filepath.Base(args[0])
	}
	return name
}

// socketTables are the kernel's lists of TCP sockets. Reading one scans a hash table whose size grows with the host's
// memory.
var socketTables = []string{ipv4Table, ipv6Table}

const ipv4Table, ipv6Table = "/proc/net/tcp", "/proc/net/tcp6"

// listening returns the sockets in table that listen on the port at host or at the wildcard address, in the format of
// the links in /proc/PID/fd. The table lists listening sockets first, so reading stops at the first socket in another
// state. procfs.FS.NetTCP would parse every connection.
func listening(table, host string, number int) (sockets []string) {
	const listen, lineLength = "0A", 256
	f, err := os.Open(table)
	if err != nil {
		return nil
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(make([]byte, lineLength), bufio.MaxScanTokenSize) // the kernel scans until the buffer is full
	lines.Scan()                                                   // the heading
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) < 10 || fields[3] != listen {
			break
		}
		address, number16, _ := strings.Cut(fields[1], ":")
		at, err := strconv.ParseInt(number16, 16, 32)
		if err == nil && int(at) == number && covers(address, host) {
			sockets = append(sockets, "socket:["+fields[9]+"]")
		}
	}
	return sockets
}

// covers reports whether the address of a listening socket includes host. The kernel prints addresses as hexadecimal
// little-endian 32-bit words. A host name is assumed to match any address.
func covers(address, host string) bool {
	ip := net.ParseIP(host)
	listens, err := hex.DecodeString(address)
	// An address of zeros is the wildcard.
	if ip == nil || err != nil || !slices.ContainsFunc(listens, func(b byte) bool { return b != 0 }) {
		return true
	}
	for word := range slices.Chunk(listens, 4) {
		slices.Reverse(word)
	}
	return ip.Equal(listens)
}
