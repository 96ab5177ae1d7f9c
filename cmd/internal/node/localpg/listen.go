package localpg

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// unboundInterval is how often the addresses that a server has not bound are checked again.
const unboundInterval = 2 * time.Second

// listenWatcher finds the items of listen_addresses that the server has not bound. It is a part of the observation,
// because the leader takes a running server without such items for reachable. It is safe for concurrent use.
type listenWatcher struct {
	resolver *transport.Resolver // not that of the nodes, whose names all appear in the configuration
	// The subject of check is the PID of the postmaster.
	check *local.Check[int, []state.UnboundAddress]
}

func newListenWatcher(log zerolog.Logger) listenWatcher {
	type result = local.Result[int, []state.UnboundAddress]
	return listenWatcher{
		resolver: transport.OpenResolver(log, ""),
		check: local.NewCheck(local.CheckConfig[int, []state.UnboundAddress]{
			Name: "listen_addresses", Log: log,
			IntervalAfter: func(latest result) time.Duration {
				if len(latest.Value) == 0 {
					return local.Never // a postmaster keeps its sockets
				}
				return unboundInterval
			},
			Report: func(r *state.Report, latest result) {
				if latest.Subject == r.Server.PID {
					r.Unbound = latest.Value
				}
			},
		}),
	}
}

// update checks a server once after its start, and again as long as an address is missing. host is the node's.
func (w listenWatcher) update(ctx context.Context, server pg.Server, host string) {
	if _, known := server.Settings[pgconf.ListenSetting]; !known {
		return // the server cannot be queried
	}
	if !server.Guarded {
		return // ramd has not started the server
	}
	w.check.Update(ctx, server.PID, func(ctx context.Context, _ int, _ []state.UnboundAddress) ([]state.UnboundAddress, error) {
		return w.findUnbound(ctx, server, host), nil
	})
}

// findUnbound returns the items of listen_addresses on which the server does not listen. PostgreSQL starts as long as
// it can bind one item, and never retries the others. Available is set for an item that could be bound now. host is the
// node's address in the spec.
func (w listenWatcher) findUnbound(ctx context.Context, server pg.Server, host string) []state.UnboundAddress {
	listens := server.Settings[pgconf.ListenSetting]
	var unbound []state.UnboundAddress
	port, _ := strconv.Atoi(server.Settings[pgconf.PortSetting])
	isBound := func(addr netip.Addr) bool { return instance.MayListen(server.PID, addr.String(), port) }
	isMissing := func(addrs []netip.Addr) bool { return len(addrs) > 0 && !slices.ContainsFunc(addrs, isBound) }
	items := pg.SplitList(listens)
	if len(items) > 1 { // a server that binds none does not start
		for _, item := range items {
			if addrs := w.addressesOf(ctx, item); isMissing(addrs) {
				unbound = append(unbound, state.UnboundAddress{Address: item, Available: canBind(addrs, port)})
			}
		}
	}
	// A wildcard stands for the node's address, but may have been bound only in the other address family.
	if pgconf.ListensOnAll(listens) && !slices.Contains(items, host) && isMissing(w.addressesOf(ctx, host)) {
		available := instance.CheckAllAddresses(port, server.PID) == nil
		unbound = append(unbound, state.UnboundAddress{Address: host, Available: available})
	}
	return unbound
}

// addressesOf returns the addresses of an item of listen_addresses, of which the server needs one. It returns none for a
// wildcard, and for a name that cannot be resolved.
func (w listenWatcher) addressesOf(ctx context.Context, item string) []netip.Addr {
	switch addr, err := netip.ParseAddr(item); {
	case item == "*", addr.IsUnspecified():
		return nil
	case err == nil:
		return []netip.Addr{addr}
	}
	addrs, _ := w.resolver.Lookup(ctx, item)
	return addrs
}

func canBind(addrs []netip.Addr, port int) bool {
	return slices.ContainsFunc(addrs, func(addr netip.Addr) bool {
		l, err := transport.Listen(transport.Address(addr.String(), port))
		return err == nil && l.Close() == nil
	})
}

// CheckPrimary returns an error unless the latest observation shows a server that accepts writes and, if allAddresses is
// set, listens on every address of the host.
func (m *Manager) CheckPrimary(allAddresses bool) error {
	host := m.latest.Observation()
	switch server := host.Server; {
	case server.State != pg.ServerRunning || server.Recovery:
		return errors.New("its server does not accept writes yet")
	case host.Admission() == state.AdmissionClosed:
		return errors.New("its server is not open to applications yet")
	case allAddresses && server.Settings[pgconf.ListenSetting] != "*":
		return errors.New("its server must be restarted to listen on the address")
	}
	return nil
}
