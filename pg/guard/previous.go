package guard

import (
	"context"
	"net"
	"net/netip"
	"path/filepath"
	"time"
)

// Hold is ignored. With it, a ramd up to version 0.2 requests that new connections wait during a restart.
type Hold struct {
	Except []netip.Addr  `json:"except,omitempty"`
	Limit  time.Duration `json:"limit_ns"`
}

// keptPortLimit is how long a guard up to version 0.2 keeps the port of its server open after that has exited.
const keptPortLimit = 5 * time.Second

// ReleasePort makes a guard up to version 0.2 close the port of its exited server, and waits for that. Such a guard
// outlives an upgrade of ramd, and keeps the port after a crash of a cluster's only server. ReleasePort does nothing if
// there is none. It reports no error; the caller must check that the port is free.
func ReleasePort(ctx context.Context, controlSocket string) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(filepath.Dir(controlSocket), "port.sock"))
	if err != nil {
		return
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(keptPortLimit))
	// Any byte requests the release. The guard closes the connection once the port is closed.
	if _, err := conn.Write([]byte{1}); err == nil {
		_, _ = conn.Read(make([]byte, 1))
	}
}
