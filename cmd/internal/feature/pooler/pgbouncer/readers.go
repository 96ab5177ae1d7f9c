package pgbouncer

import (
	"context"
	"errors"
	"reflect"
	"time"
)

// followStandbys polls all servers continuously and routes clients to the one selected for reads. The caller holds mu.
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
