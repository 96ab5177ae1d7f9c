package pgbouncer

import (
	"context"
	"time"

	"github.com/ramhq/ram/reconcile/routing/pooling"
)

// clientTLS returns the restrictions for PgBouncer's file. The caller holds mu.
func (p *process) clientTLS() pooling.ClientTLS {
	wanted := p.settings.Config.ClientTLS
	if p.rejectedTLS != nil && *p.rejectedTLS == wanted {
		return p.loadedTLS
	}
	return wanted
}

// reloadOrKeepTLS runs RELOAD. If PgBouncer rejects new restrictions of TLS, such as a list without a known cipher, it
// keeps the previous ones, as PostgreSQL does. Otherwise every later change of the server would fail too. The caller
// holds mu, and has written the files.
func (p *process) reloadOrKeepTLS(ctx context.Context, maxWait time.Duration) error {
	written := p.clientTLS()
	err := commandAfterLogins(ctx, p.settings.Config, "RELOAD", maxWait)
	if err == nil {
		p.loadedTLS = written
		return nil
	}
	isRejected := ignoreServerError(err) == nil
	if !isRejected || written == p.loadedTLS {
		return err
	}
	p.rejectedTLS = &written
	if err := p.loadAfterLogins(ctx, maxWait); err != nil {
		p.rejectedTLS = nil // they were not the cause
		return err
	}
	p.log.Error().Msg("PgBouncer rejects the TLS parameters of the spec, and keeps the previous ones; correct them")
	return nil
}
