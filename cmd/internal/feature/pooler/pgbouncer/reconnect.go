package pgbouncer

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
)

// reconnectInterval is the retry interval for logging in to an unavailable server.
const reconnectInterval = 100 * time.Millisecond

// reconnectWhenAvailable makes PgBouncer reconnect as soon as an unresponsive server is available again. Otherwise
// reconnecting could take up to 8 s: PgBouncer's sockets ignore "connection refused" (see ignoreRefusals), so the
// kernel retransmits the SYN with exponential backoff. ctx must be the supervisor's context, because the wait continues
// in the background.
func (p *process) reconnectWhenAvailable(ctx context.Context, load Load) {
	p.mu.Lock()
	defer p.mu.Unlock()
	allLoggingIn := load.Waiting > 0 && load.loggingIn > 0 && load.loggingIn == load.Connections
	if !allLoggingIn || p.awaitsReconnect {
		return
	}
	if p.hook != nil || p.hold != nil {
		return
	}
	p.awaitsReconnect = true
	settings, server := p.settings, p.target
	p.background.Go(func() {
		wasUnavailable := false
		for ctx.Err() == nil && p.awaits(server) {
			conn, err := settings.connect(ctx, server)
			if err == nil {
				_ = conn.Close(ctx)
				break
			}
			wasUnavailable = true
			clock.Sleep(ctx, reconnectInterval)
		}
		if wasUnavailable && p.awaits(server) {
			if _, err := command(ctx, settings.Config, "RECONNECT"); err != nil {
				p.log.Debug().Err(err).Msg("could not make PgBouncer reconnect to a server that is available again")
			}
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.awaitsReconnect = false
	})
}

// awaits reports whether PgBouncer still routes clients to server and no hold has begun.
func (p *process) awaits(server pooling.Server) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.target == server && p.hold == nil
}
