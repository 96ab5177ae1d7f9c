package pgbouncer

import (
	"context"
	"time"

	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/pooling"
)

// backInterval is the time between two attempts to log in to a server that is away.
const backInterval = 100 * time.Millisecond

// noticeReturn has PgBouncer log in again as soon as a server is back that does not answer it. PgBouncer itself does not hear that a port
// is closed (see sockets.go), and its kernel repeats an attempt after ever longer times, up to 8 s. ctx is that of the process.
func (p *process) noticeReturn(ctx context.Context, load Load) {
	p.mu.Lock()
	defer p.mu.Unlock()
	onlyLogsIn := load.Waiting > 0 && load.loggingIn > 0 && load.loggingIn == load.Connections
	if p.hook != nil || p.hold != nil || p.awaitsReturn || !onlyLogsIn {
		return
	}
	p.awaitsReturn = true
	settings, server := p.settings, p.target
	p.background.Go(func() {
		wasAway := false
		for ctx.Err() == nil && p.awaits(server) {
			conn, err := settings.connect(ctx, server)
			if err == nil {
				_ = conn.Close(ctx)
				break
			}
			wasAway = true
			clock.Sleep(ctx, backInterval)
		}
		if wasAway && p.awaits(server) {
			if _, err := command(ctx, settings.Config, "RECONNECT"); err != nil {
				p.log.Debug().Err(err).Msg("could not make PgBouncer reconnect to a server that is available again")
			}
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.awaitsReturn = false
	})
}

// awaits reports whether PgBouncer still connects clients to this server, and no hold has begun.
func (p *process) awaits(server pooling.Server) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.target == server && p.hold == nil
}
