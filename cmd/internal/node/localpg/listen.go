package localpg

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// unboundInterval is how often the addresses that a server has not bound are checked again.
const unboundInterval = 2 * time.Second

// listenWatcher finds the items of listen_addresses that the server has not bound. Only Observe calls update; report may
// be called at any time.
type listenWatcher struct {
	resolver  *transport.Resolver // not that of the nodes, whose names all appear in the configuration
	checkedAt time.Time

	mu sync.Mutex // guards the fields below, which only update changes
	// unbound belongs to the postmaster pid. It is replaced, never modified.
	pid     int
	unbound []state.UnboundAddress
}

// update checks a server once after its start, and again as long as an address is missing. host is the node's.
func (w *listenWatcher) update(ctx context.Context, server pg.Server, host string) {
	listens, known := server.Settings[pgconf.ListenSetting]
	if !known || !server.Guarded {
		// The server cannot be queried, or was not started by ramd.
		return
	}
	retryDue := len(w.unbound) > 0 && time.Since(w.checkedAt) >= unboundInterval
	if server.PID == w.pid && !retryDue {
		return
	}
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
	w.checkedAt = time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pid, w.unbound = server.PID, unbound
}

// addressesOf returns the addresses of an item of listen_addresses, of which the server needs one. It returns none for a
// wildcard, and for a name that cannot be resolved.
func (w *listenWatcher) addressesOf(ctx context.Context, item string) []netip.Addr {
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

// report returns state.Report.Unbound.
func (w *listenWatcher) report(server pg.Server) []state.UnboundAddress {
	w.mu.Lock()
	defer w.mu.Unlock()
	if server.PID != w.pid {
		return nil
	}
	return w.unbound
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
