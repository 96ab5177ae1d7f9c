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

// CheckPort returns an error if another process than the server on one of the data directories uses a
// port that a server is to have. The error names that process.
func CheckPort(host string, port int, dataDirs ...string) error {
	for _, dir := range dataDirs {
		if guard.Port(dir) == port && mayListen(guard.Postmaster(dir), host, port) {
			return nil
		}
	}
	return checkPort(host, port)
}

// mayListen reports whether a process listens on an address, or whether that is not known. A server with the same port may listen
// at other addresses of this host only.
func mayListen(pid int, host string, port int) bool {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return true
	}
	open, err := proc.FileDescriptorTargets()
	return err != nil || slices.ContainsFunc(socketTables, func(table string) bool {
		return overlap(open, listening(table, host, port))
	})
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(s string) bool { return slices.Contains(b, s) })
}

// checkPort returns an error if another process uses the server's address. The error names that
// process, which PostgreSQL's own error would not. An address that this machine does not have,
// for example behind NAT, is accepted.
func checkPort(host string, port int) error {
	address := net.JoinHostPort(host, strconv.Itoa(port))
	listener, err := net.Listen("tcp", address)
	if err == nil {
		return listener.Close()
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return nil
	}
	who := PortHolder(host, port)
	if who != "" {
		who = " (" + who + ")"
	}
	return fmt.Errorf("%w: %s%s; stop it or change ports.postgres", serverlog.ErrPortInUse, address, who)
}

// PortHolder describes the process that listens on an address, for example "process 4711,
// postgres". It is empty if there is none. Only root sees processes of other users.
func PortHolder(host string, number int) string {
	var sockets []string
	for _, table := range socketTables {
		sockets = append(sockets, listening(table, host, number)...)
	}
	if len(sockets) == 0 {
		return ""
	}
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if open, _ := p.FileDescriptorTargets(); overlap(open, sockets) {
			return fmt.Sprintf("process %d, %s", p.PID, programName(p))
		}
	}
	return "a process of another user"
}

// programName returns the name of a process. The kernel cuts it off after 15 characters, so the
// longer name from the command line is used if it begins the same.
func programName(p procfs.Proc) string {
	name, _ := p.Comm()
	if args, _ := p.CmdLine(); len(args) > 0 && strings.HasPrefix(filepath.Base(args[0]), name) {
		return filepath.Base(args[0])
	}
	return name
}

// socketTables are the kernel's lists of TCP sockets. To make one, it searches a hash table that grows with the host's memory.
var socketTables = []string{"/proc/net/tcp", "/proc/net/tcp6"}

// listening returns the sockets in a table that listen on a port at an address, or at all addresses,
// as the links in /proc/PID/fd name them. Listening sockets come first there, so it reads no further,
// unlike procfs.FS.NetTCP, which parses every connection.
func listening(table, host string, number int) (sockets []string) {
	const listen, lineLength = "0A", 256
	f, err := os.Open(table)
	if err != nil {
		return nil
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(make([]byte, lineLength), bufio.MaxScanTokenSize) // the kernel searches until the buffer is full
	for heading := true; lines.Scan(); heading = false {
		if heading {
			continue
		}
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

// covers reports whether a listening socket's address includes host. The kernel prints addresses in hexadecimal, in words whose
// last byte comes first. Every address may be that of a host name.
func covers(address, host string) bool {
	ip := net.ParseIP(host)
	listens, err := hex.DecodeString(address)
	if ip == nil || err != nil || !slices.ContainsFunc(listens, func(b byte) bool { return b != 0 }) {
		return true
	}
	for word := range slices.Chunk(listens, 4) {
		slices.Reverse(word)
	}
	return ip.Equal(listens)
}
