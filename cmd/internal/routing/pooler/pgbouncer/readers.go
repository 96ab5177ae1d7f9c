package pgbouncer

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"reflect"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
)

// followStandbys polls all servers continuously and routes clients to the one selected for reads. The caller holds mu.
func (p *process) followStandbys(ctx context.Context) {
	settings := p.settings
	settings.Primary = "" // determined by polling
	if p.stopFollowing != nil {
		// A goroutine is already polling. It is replaced only if its settings have changed.
		if reflect.DeepEqual(settings, p.watched) {
			return
		}
		p.stopFollowing()
	}
	p.watched = settings
	ctx, p.stopFollowing = context.WithCancel(ctx)
	w := newWatch(forReaders)
	w.reroute = func(ctx context.Context) error { return p.routeReaders(ctx, settings, w) }
	p.background.Go(func() {
		for clock.Sleep(ctx, time.Second) {
			if err := p.dropLostReaders(ctx, w); err != nil && ctx.Err() == nil {
				p.log.Warn().Err(err).Msg("could not check or close the connections to a previous server; retrying")
			}
		}
	})
	p.background.Go(func() {
		w.start(ctx, settings, settings.Servers)
		defer w.close()
		for ctx.Err() == nil {
			_ = w.reroute(ctx) // retried after the next response
			select {
			case <-ctx.Done():
			case <-w.changed:
			case <-time.After(time.Second):
			}
		}
	})
}

var errNotPolled = errors.New("not all servers have been polled yet")

// routeReaders routes clients to the server selected for reads, based on the latest observations.
func (p *process) routeReaders(ctx context.Context, s Settings, watcher *watch) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ctx.Err() != nil || p.hold != nil {
		return errHeld
	}
	seen := watcher.observations()
	if len(seen) < len(s.Servers) {
		return errNotPolled
	}
	p.progress.Add(seen, time.Now())
	to := s.Readers.Server(seen, p.progress, p.target)
	if to == p.target {
		return nil
	}
	return p.retarget(ctx, to)
}

// dropLostReaders ends the transactions that remain on a previous server if its host is lost. Those on a server that
// lags, or is too busy for the polls, continue.
func (p *process) dropLostReaders(ctx context.Context, w *watch) error {
	previous, err := p.previousAddresses(ctx)
	if err != nil {
		return err
	}
	for address := range previous {
		if w.isConnected(address) || !isHostLost(ctx, address) {
			continue
		}
		p.log.Info().Stringer("address", address).Msg("ending the transactions on a host that does not respond")
		p.mu.Lock()
		err = errors.Join(err, p.dropReplaced(ctx, func(server netip.AddrPort) bool { return server == address }))
		p.mu.Unlock()
	}
	return err
}

// previousAddresses returns the set of previous servers to which PgBouncer is still connected.
func (p *process) previousAddresses(ctx context.Context) (map[netip.AddrPort]bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasReplaced {
		return nil, nil
	}
	servers, err := p.replacedServers(ctx)
	if err != nil {
		return nil, err
	}
	p.hasReplaced = len(servers) > 0
	addresses := map[netip.AddrPort]bool{}
	for _, server := range servers {
		addresses[connectionIn(server).peer] = true
	}
	return addresses, nil
}

// handshakeTimeout is how long a host may take for a TCP handshake. It covers at least two retransmissions.
const handshakeTimeout = 3500 * time.Millisecond

// isHostLost reports whether a TCP connection to an address is neither accepted nor refused. The kernel does either
// however slow PostgreSQL is.
func isHostLost(ctx context.Context, address netip.AddrPort) bool {
	conn, err := (&net.Dialer{Timeout: handshakeTimeout}).DialContext(ctx, "tcp", address.String())
	if err == nil {
		_ = conn.Close()
		return false
	}
	if failed, ok := errors.AsType[net.Error](err); ok && failed.Timeout() {
		return true
	}
	return errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}
