package pgbouncer

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/socket"
)

// connection identifies one of PgBouncer's TCP connections.
type connection struct {
	localPort uint16
	peer      netip.AddrPort
}

// connectionIn returns the connection in a row of SHOW CLIENTS or SHOW SERVERS.
func connectionIn(row map[string]string) connection {
	address, _ := netip.ParseAddr(row["addr"]) // no socket matches the zero value
	port, _ := strconv.ParseUint(row["port"], 10, 16)
	localPort, _ := strconv.ParseUint(row["local_port"], 10, 16)
	return connection{uint16(localPort), netip.AddrPortFrom(address.Unmap(), uint16(port))}
}

// replacedServers returns the rows of SHOW SERVERS for the connections that PgBouncer closes after their transaction. On
// a lost host, that can take 15 minutes. The caller holds mu.
func (p *process) replacedServers(ctx context.Context) (replaced []map[string]string, err error) {
	if !p.bouncer.running() {
		return nil, nil
	}
	servers, err := command(ctx, p.settings.Config, "SHOW SERVERS")
	for _, server := range servers {
		if server["close_needed"] == "1" {
			replaced = append(replaced, server)
		}
	}
	return replaced, err
}

// dropReplaced ends the transactions that PgBouncer still has on a previous server, so that they fail at once. It
// considers the servers whose address satisfies isGone. The caller holds mu.
func (p *process) dropReplaced(ctx context.Context, isGone func(netip.AddrPort) bool) error {
	servers, err := p.replacedServers(ctx)
	servers = slices.DeleteFunc(servers, func(row map[string]string) bool { return !isGone(connectionIn(row).peer) })
	if len(servers) == 0 {
		return err
	}
	err = p.resetConnections(ctx, servers)
	// In a planned change, the server has closed its connections, and the clients that wait must stay connected.
	if err == nil || p.hold != nil {
		return err
	}
	p.log.Warn().Err(err).Msg("could not close single connections to the previous server; " +
		"disconnecting all clients of their databases")
	return p.killDatabases(ctx, servers)
}

// killDatabases disconnects all clients, including idle ones, of the databases with a transaction in rows of SHOW
// SERVERS. The caller holds mu.
func (p *process) killDatabases(ctx context.Context, servers []map[string]string) (err error) {
	databases := map[string]bool{}
	for _, server := range servers {
		if server["link"] != "" {
			databases[server["database"]] = true
		}
	}
	ctx = context.WithoutCancel(ctx) // KILL pauses the database, so RESUME must follow
	for database := range databases {
		err = errors.Join(err, killDatabase(ctx, p.settings.Config, database))
		p.resumeOrRestart(ctx, func() error { return resumeDatabase(ctx, p.settings.Config, database) })
	}
	return err
}

// resetConnections ends the connections in rows of SHOW SERVERS, and those of their clients. The caller holds mu.
func (p *process) resetConnections(ctx context.Context, servers []map[string]string) error {
	pid, _ := p.bouncer.state()
	replaced := map[connection]bool{}
	linked := map[string]bool{}
	for _, server := range servers {
		replaced[connectionIn(server)] = true
		linked[server["link"]] = true
	}

	// PgBouncer would send the clients a fatal error and close their connections. lib/pq takes either as proof that
	// its statement has not run, and repeats it on the new primary, which may have its commit. It reports a reset.
	clients, listErr := command(ctx, p.settings.Config, "SHOW CLIENTS")
	waiting := map[connection]bool{}
	for _, client := range clients {
		if linked[client["ptr"]] {
			waiting[connectionIn(client)] = true
		}
	}
	resetErr := onSockets(pid, waiting, reset)
	shutdownErr := onSockets(pid, replaced, func(s int) error { return unix.Shutdown(s, unix.SHUT_RDWR) })
	return errors.Join(listErr, resetErr, shutdownErr)
}

// onSockets calls end with a duplicate of each of a process's sockets that is among connections. Ending a duplicate ends
// the connection for both processes. It is not an error if one has already ended.
func onSockets(pid int, connections map[connection]bool, end func(socket int) error) error {
	if len(connections) == 0 {
		return nil
	}
	sockets, err := socket.Copy(pid, func(s int) bool {
		peer := addressFrom(unix.Getpeername(s))
		return peer.IsValid() && connections[connection{addressFrom(unix.Getsockname(s)).Port(), peer}]
	})
	defer socket.CloseAll(sockets)
	for _, s := range sockets {
		if failed := end(s); !errors.Is(failed, unix.ENOTCONN) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// reset aborts a TCP connection, and sends its peer an RST segment. See AF_UNSPEC in connect(2).
func reset(socket int) error {
	unspecified := unix.RawSockaddr{Family: unix.AF_UNSPEC} // unix.Connect has no type for this family
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(socket), uintptr(unsafe.Pointer(&unspecified)), unsafe.Sizeof(unspecified))
	if errno != 0 {
		return errno
	}
	return nil
}

// addressFrom returns the result of getsockname or getpeername, or the zero value unless that is an IP address.
func addressFrom(address unix.Sockaddr, _ error) netip.AddrPort {
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}
