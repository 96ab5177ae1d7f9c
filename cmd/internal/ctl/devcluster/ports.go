package devcluster

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/spec"
)

// checkPorts verifies that the ports of a stopped node are free. If a port is in use, the error names the process that
// holds it.
func (p *clusterDir) checkPorts(n spec.Node) error {
	// A server left running by the node's previous ramd is not a conflict.
	skipPostgres := !n.HasData() || guard.Postmaster(filepath.Join(p.data(n.Name), "postgres")) != 0
	var taken []error
	for _, port := range n.Ports.Named() {
		if port.Name != "postgres" || !skipPostgres {
			taken = append(taken, checkPort(n, port))
		}
	}
	return errors.Join(taken...)
}

func checkPort(n spec.Node, p spec.NamedPort) error {
	address := net.JoinHostPort(n.Host, strconv.Itoa(p.Number))
	listener, err := transport.Listen(address)
	switch {
	case err == nil:
		return listener.Close()
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("node %s: port %d (%s) of %s is in use%s: stop that process, or change host or ports.%s in the spec",
			n.Name, p.Number, p.Name, n.Host, takenBy(n.Host, p.Number), p.Name)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("node %s: this machine does not have the address %s: use an address such as 127.0.0.11", n.Name, n.Host)
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("node %s: this user may not listen on port %d (%s): use one above 1023 in ports.%s",
			n.Name, p.Number, p.Name, p.Name)
	}
	return fmt.Errorf("node %s: port %d (%s) cannot be used: %w", n.Name, p.Number, p.Name, err)
}

func takenBy(host string, port int) string {
	_, holder := instance.PortHolder(host, port)
	if holder == "" {
		return ""
	}
	return " by " + holder
}
