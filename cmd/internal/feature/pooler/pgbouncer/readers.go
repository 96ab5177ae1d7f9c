package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
)

// followStandbys polls all servers continuously and routes clients to those selected for reads. The caller holds mu.
func (p *process) followStandbys(ctx context.Context) {
	settings := p.settings
	settings.Primary = ""     // determined by polling
	settings.Migrations = nil // they do not affect the choice of a server
	settings.Passwords = nil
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

// routeReaders routes clients to the servers selected for reads, based on the latest observations.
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
	to := s.Readers.Servers(seen, p.progress, p.targets())
	if slices.Equal(to, p.targets()) {
		return nil
	}
	return p.retargetReaders(ctx, to)
}

// retargetReaders routes new transactions to the given servers. Those in progress continue, because their server may
// still work. The caller holds mu.
func (p *process) retargetReaders(ctx context.Context, to []pooling.Server) error {
	before := p.targets()
	if len(to) > 1 {
		if err := p.balancer.listen(p.settings.Config.BalancerSocket()); err != nil {
			return fmt.Errorf("start the balancer: %w", err)
		}
	}
	p.balancer.shares.use(to)
	p.target, p.others = to[0], to[1:]
	if err := p.moveReaders(ctx, before, to); err != nil {
		p.target, p.others = before[0], before[1:]
		p.balancer.shares.use(before)
		return err
	}
	if slices.Equal(before, to) {
		return nil
	}
	var nodes []string
	for _, server := range to {
		nodes = append(nodes, server.Node)
	}
	p.log.Info().Strs("servers", nodes).Msg("routing clients to other servers")
	return nil
}

// moveReaders makes PgBouncer replace its connections to the servers before with connections to the servers to. The
// caller holds mu.
func (p *process) moveReaders(ctx context.Context, before, to []pooling.Server) error {
	// The change must not cost the clients of a server that works. A direct login to a lost server would not finish, but
	// the balancer has already redirected its own.
	patience := loginPatience
	if len(before) == 1 && (len(to) == 1 || !slices.Contains(to, before[0])) {
		patience = 0
	}
	if err := p.loadAfterLogins(ctx, patience); err != nil || !p.bouncer.running() {
		return err
	}
	if len(before) == 1 || len(to) == 1 {
		return nil // PgBouncer replaces its connections if their address has changed
	}
	return commandAfterLogins(ctx, p.settings.Config, "RECONNECT", loginPatience)
}
