package pgbouncer

import (
	"context"
	"errors"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/base/socket"
)

// ports identifies one of PgBouncer's connections to a server.
type ports struct{ local, remote int }

// dropReplaced shuts down the connections that PgBouncer still has to its previous server, so that their transactions
// fail at once. After a reload, PgBouncer itself closes such a connection only when its transaction has ended, which on
// a lost host takes until a TCP timeout. Its command KILL would also disconnect idle clients. The caller holds mu.
func (p *process) dropReplaced(ctx context.Context) error {
	pid, _ := p.bouncer.state()
	if pid == 0 {
		return nil
	}
	servers, err := command(ctx, p.settings.Config, "SHOW SERVERS")
	replaced := map[ports]bool{}
	for _, server := range servers {
		// With TLS, a reload can mark every connection, including those to an origin.
		if server["close_needed"] == "1" && !p.routes[server["database"]].ToOrigin() {
			local, _ := strconv.Atoi(server["local_port"])
			remote, _ := strconv.Atoi(server["port"])
			replaced[ports{local, remote}] = true
		}
	}
	if len(replaced) == 0 {
		return err
	}
	// This duplicates PgBouncer's descriptors. A shutdown of a duplicate ends the connection for both processes.
	sockets, err := socket.Copy(pid, func(s int) bool {
		return replaced[ports{portFrom(unix.Getsockname(s)), portFrom(unix.Getpeername(s))}]
	})
	defer socket.CloseAll(sockets)
	for _, s := range sockets {
		if failed := unix.Shutdown(s, unix.SHUT_RDWR); !errors.Is(failed, unix.ENOTCONN) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// portFrom returns the port in the result of getsockname or getpeername, or -1 if it has none.
func portFrom(address unix.Sockaddr, _ error) int {
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return a.Port
	case *unix.SockaddrInet6:
		return a.Port
	}
	return -1
}
