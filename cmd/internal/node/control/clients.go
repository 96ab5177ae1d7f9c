package control

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/spec"
)

// holdLimit is the maximum time that new clients wait while the primary restarts. After that a failover may have begun,
// and they should try the other nodes.
const holdLimit = 5 * time.Second

// ClientHolder makes new clients wait while the primary restarts. It is safe for concurrent use.
type ClientHolder struct {
	env local.Environment

	mu sync.Mutex // guards the fields below
	// senderAddrs maps the application name of each replication client to the address of its latest connection.
	senderAddrs map[string]netip.Addr
	crashHold   crashHold // as last sent to the guard
}

// hold returns the settings with which the guard delays new clients of a restarting primary. The other nodes are
// exempt: a standby must reconnect before the first commit, and TCP retransmits a dropped SYN only after a second. A
// standby need not connect from its node's address (several interfaces, NAT, loopback), so the address of its latest
// connection is exempt as well.
func (ch *ClientHolder) hold(ctx context.Context) *guard.Hold {
	h := &guard.Hold{Limit: holdLimit}
	cluster := ch.env.Record().Spec
	if cluster == nil || hasOneServer(cluster) {
		return h
	}
	for _, n := range cluster.Nodes {
		ch.mu.Lock()
		if address, known := ch.senderAddrs[pg.ApplicationName(n.Name)]; known {
			h.Except = append(h.Except, address)
		}
		ch.mu.Unlock()
		if address, err := netip.ParseAddr(n.Host); err == nil {
			h.Except = append(h.Except, address)
			continue
		}
		found, _ := ch.env.Resolver.Lookup(ctx, n.Host) // a node without a known address is held like any client
		h.Except = append(h.Except, found...)
	}
	return h
}

// RecordSenderAddrs updates senderAddrs, which outlives the server.
func (ch *ClientHolder) RecordSenderAddrs(senders []pg.WALSender) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	if ch.senderAddrs == nil {
		ch.senderAddrs = map[string]netip.Addr{}
	}
	for _, s := range senders {
		if address, err := netip.ParseAddr(s.ClientAddr); err == nil {
			ch.senderAddrs[s.Application] = address
		}
	}
}

// crashHold describes whether the guard of a server holds clients after a crash.
type crashHold struct {
	serverPID int
	holds     bool
}

// PrepareCrash configures the guard to hold new clients after a crash of the primary, if no other node has the data.
// Otherwise a failover follows, and clients find the new primary sooner if their connections are refused immediately.
func (ch *ClientHolder) PrepareCrash(ctx context.Context, inst *instance.Instance, serverPID int) {
	cluster := ch.env.Record().Spec
	ch.mu.Lock()
	wanted, prepared := crashHold{serverPID, cluster != nil && hasOneServer(cluster)}, ch.crashHold
	ch.mu.Unlock()
	if wanted.serverPID == 0 || wanted == prepared {
		return
	}
	var hold *guard.Hold
	if wanted.holds {
		hold = &guard.Hold{Limit: holdLimit}
	}
	// The guard of an older ramd does not support the request, so a retry would not help.
	if err := inst.Clients.HoldClientsAfterCrash(ctx, hold); err != nil && !errors.Is(err, guard.ErrUnknownOp) {
		ch.env.Log.Debug().Err(err).Msg("new clients would be refused after a crash of PostgreSQL")
		return
	}
	ch.mu.Lock()
	ch.crashHold = wanted
	ch.mu.Unlock()
}

func hasOneServer(c *spec.Cluster) bool {
	servers := 0
	for _, n := range c.Nodes {
		if n.HasData() {
			servers++
		}
	}
	return servers == 1
}

// holdClients makes new clients wait during the upcoming restart of the primary.
func (ch *ClientHolder) holdClients(ctx context.Context, inst *instance.Instance) {
	err := inst.Clients.HoldClients(ctx, *ch.hold(ctx))
	if err == nil {
		return
	}
	event := ch.env.Log.Info()
	if errors.Is(err, guard.ErrUnknownOp) {
		event = ch.env.Log.Debug()
	}
	event.Err(err).Msg("new clients are refused while PostgreSQL restarts, because the guard cannot keep its port open")
}
