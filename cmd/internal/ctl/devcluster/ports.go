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

// port is a port on which a node's ramd or PostgreSQL will listen.
type port struct {
	name   string // in the spec's ports block
	number int
}

// checkPorts verifies that the ports of a stopped node are free. If one is in use, the error names the process that
// holds it.
func (p *clusterDir) checkPorts(n spec.Node) error {
	ports := []port{{"api", n.Ports.API}, {"raft", n.Ports.Raft}, {"metrics", n.Ports.Metrics}}
	if n.Ports.SQL != 0 {
		ports = append(ports, port{"sql", n.Ports.SQL})
	}
	if n.Ports.Health != 0 {
		ports = append(ports, port{"health", n.Ports.Health})
	}
	// A server left running by the node's previous ramd is not a conflict.
	if !n.Witness && guard.Postmaster(filepath.Join(p.data(n.Name), "postgres")) == 0 {
		ports = append(ports, port{"postgres", n.Ports.Postgres})
	}
	var taken []error
	for _, one := range ports {
		if err := checkPort(n, one); err != nil {
			taken = append(taken, err)
		}
	}
	return errors.Join(taken...)
}

func checkPort(n spec.Node, p port) error {
	address := net.JoinHostPort(n.Host, strconv.Itoa(p.number))
	listener, err := transport.Listen(address)
	switch {
	case err == nil:
		return listener.Close()
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("node %s: port %d (%s) of %s is in use%s: stop that process, or change host or ports.%s in the spec",
			n.Name, p.number, p.name, n.Host, takenBy(instance.PortHolder(n.Host, p.number)), p.name)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("node %s: this machine does not have the address %s: use an address such as 127.0.0.11", n.Name, n.Host)
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("node %s: this user may not listen on port %d (%s): use one above 1023 in ports.%s",
			n.Name, p.number, p.name, p.name)
	}
	return fmt.Errorf("node %s: port %d (%s) cannot be used: %w", n.Name, p.number, p.name, err)
}

func takenBy(holder string) string {
	if holder == "" {
		return ""
	}
	return " by " + holder
}
