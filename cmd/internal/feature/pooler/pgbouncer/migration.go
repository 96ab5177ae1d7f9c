package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// databaseHold is a period in which the clients of one database wait for a cutover. It is independent of process.hold.
type databaseHold struct {
	cutover pooling.Cutover
	// idle is closed when all transactions in the database have finished, or the hold has ended.
	idle chan struct{}
	// end resumes the clients, in the background.
	end context.CancelFunc
}

// holdDatabase lets the running transactions of a database finish, and holds new ones until the settings show that the
// cutover has ended, or for r.Timeout. It returns an error if transactions are still open after r.Wait.
func (p *process) holdDatabase(ctx context.Context, r DatabaseHold) error {
	p.mu.Lock()
	// External poolers do not route migrated databases. An outdated request has arrived after its cutover.
	if p.hook != nil || r.Cutover.Outdated(p.settings.Migrations) {
		p.mu.Unlock()
		return nil
	}
	h := p.databaseHolds[r.Cutover.Database]
	if h == nil || h.cutover.ID != r.Cutover.ID || h.cutover.Serial < r.Cutover.Serial {
		h = p.newDatabaseHold(ctx, r)
	}
	sessions := p.settings.Config.Pooler.Mode == spec.PoolSessions
	p.mu.Unlock()
	// In session mode, clients keep their server connections, so the database may never become idle.
	if sessions {
		r.Wait = min(r.Wait, sessionWait)
	}
	select {
	case <-h.idle:
	case <-time.After(r.Wait):
		if !sessions {
			return fmt.Errorf("transactions in database %s have not finished within %s", r.Cutover.Database, r.Wait)
		}
	}
	return nil
}

// newDatabaseHold begins a hold, which takes over the clients of an earlier one. The caller holds mu.
func (p *process) newDatabaseHold(ctx context.Context, r DatabaseHold) *databaseHold {
	database := r.Cutover.Database
	if earlier := p.databaseHolds[database]; earlier != nil {
		earlier.end()
	}
	holding, end := context.WithTimeout(ctx, r.Timeout)
	h := &databaseHold{cutover: r.Cutover, idle: make(chan struct{}), end: end}
	p.databaseHolds[database] = h
	p.log.Info().Str("database", database).Msg("holding the clients of a database for a cutover")
	p.background.Go(func() {
		defer end()
		p.keepDatabasePaused(holding, h)
		if errors.Is(holding.Err(), context.DeadlineExceeded) {
			p.log.Warn().Str("database", database).Msg("the hold timed out; resuming clients before the end of the cutover")
		}
		p.endDatabaseHold(ctx, h)
	})
	return h
}

// keepDatabasePaused keeps a database paused until ctx is done, including across restarts of PgBouncer.
func (p *process) keepDatabasePaused(ctx context.Context, h *databaseHold) {
	markIdle := sync.OnceFunc(func() { close(h.idle) })
	defer markIdle()
	pausedPID := 0
	for ctx.Err() == nil {
		pid, _ := p.bouncer.state()
		if pid == 0 {
			markIdle() // a PgBouncer that does not run has no clients
		} else if pid != pausedPID {
			p.mu.Lock()
			config := p.settings.Config
			p.mu.Unlock()
			// PgBouncer rejects the command while it starts, and while all its clients are held.
			if runPause(ctx, config, "PAUSE "+pooling.Quote(h.cutover.Database)) == nil {
				pausedPID = pid
				markIdle()
			}
		}
		clock.Sleep(ctx, pollInterval)
	}
}

// endDatabaseHold routes the clients of a hold to the side that serves, and resumes them.
func (p *process) endDatabaseHold(ctx context.Context, h *databaseHold) {
	p.mu.Lock()
	defer p.mu.Unlock()
	database := h.cutover.Database
	if p.databaseHolds[database] != h {
		return // a later hold has the clients
	}
	delete(p.databaseHolds, database)
	p.resumeOrRestart(ctx, func() error {
		if !p.bouncer.running() {
			return nil
		}
		if err := p.reload(ctx); err != nil {
			return err
		}
		return resumeDatabase(ctx, p.settings.Config, database)
	})
}

// endFinishedHolds ends the holds of the cutovers that have ended. The caller holds mu.
func (p *process) endFinishedHolds() {
	for _, h := range p.databaseHolds {
		if h.cutover.Ended(p.settings.Migrations) {
			h.end()
		}
	}
}

// isHeld reports whether a database has a hold. The caller holds mu.
func (p *process) isHeld(database string) bool { return p.databaseHolds[database] != nil }

// resetRoutes discards the routes and passwords that were kept only for the previous PgBouncer. The caller holds mu.
func (p *process) resetRoutes() {
	maps.DeleteFunc(p.routes, func(database string, _ pooling.Route) bool { return !p.isHeld(database) })
	p.routes = p.routes.Next(p.settings.Migrations, p.isHeld)
	p.passwords = nil
	p.updatePasswords()
}

func (p *process) updatePasswords() {
	next := p.passwords.Next(p.settings.Passwords, len(p.settings.Migrations) > 0, p.revoked)
	p.outdated = p.outdated || !maps.Equal(next, p.passwords)
	p.passwords = next
}

func (p *process) setRoutes(next pooling.Routes) {
	p.outdated = p.outdated || !maps.Equal(next, p.routes)
	p.routes = next
}

// reload updates the routes and passwords of a running PgBouncer, and loads its files if they are outdated. A route that
// cannot be changed yet does not delay the other settings. The caller holds mu.
func (p *process) reload(ctx context.Context) (err error) {
	p.updatePasswords()
	next := p.routes.Next(p.settings.Migrations, p.isHeld)
	for database, route := range next {
		// Only a change from the cluster to an origin needs preparation.
		if !route.ToOrigin() || p.routes[database].ToOrigin() {
			continue
		}
		if failed := p.endLookups(ctx, database); failed != nil {
			err = errors.Join(err, fmt.Errorf("route database %s to its origin: %w", database, failed))
			next[database] = pooling.Route{}
		}
	}
	// The previous side is gated, and the next one is not routed yet, so no statement that fails here has run.
	disconnected := p.routes.Disconnected(next, p.settings.Migrations)
	for _, database := range disconnected {
		p.log.Info().Str("database", database).Msg("disconnecting the clients of a database, because its types have other OIDs")
		if failed := killDatabase(ctx, p.settings.Config, database); failed != nil {
			err = errors.Join(err, fmt.Errorf("disconnect the clients of database %s: %w", database, failed))
			next[database] = p.routes[database]
		}
	}
	p.setRoutes(next)
	if p.outdated {
		err = errors.Join(err, p.load(ctx))
	}
	for _, database := range disconnected {
		p.resumeKilled(ctx, database)
	}
	return err
}

// resumeKilled resumes a database that killDatabase has paused. It does so even if ctx is done, because no later reload
// would. The caller holds mu.
func (p *process) resumeKilled(ctx context.Context, database string) {
	ctx = context.WithoutCancel(ctx)
	p.resumeOrRestart(ctx, func() error { return resumeDatabase(ctx, p.settings.Config, database) })
}

// endLookups ensures that no client of a database waits for auth_query. PgBouncer would otherwise log in to the next
// server of that database as state.PoolerRole. The caller holds mu.
func (p *process) endLookups(ctx context.Context, database string) error {
	withoutLookups := maps.Clone(p.routes)
	withoutLookups[database] = pooling.Route{}
	p.setRoutes(withoutLookups)
	if p.outdated {
		if err := p.load(ctx); err != nil {
			return err
		}
	}
	pools, err := command(ctx, p.settings.Config, "SHOW POOLS")
	awaitsLookup := func(pool map[string]string) bool {
		return pool["database"] == database && pool["user"] == state.PoolerRole && pool["cl_waiting"] != "0"
	}
	if !slices.ContainsFunc(pools, awaitsLookup) {
		return err
	}
	// PgBouncer 1.18 cannot disconnect a single client.
	p.log.Warn().Str("database", database).Msg("disconnecting the clients of a database, because a login is pending " +
		"that must not continue on its origin")
	err = killDatabase(ctx, p.settings.Config, database)
	p.resumeKilled(ctx, database)
	return err
}

// writeCABundle writes the CAs of the cluster and of the origins into one file, if there is a route to an origin. The
// caller holds mu.
func (p *process) writeCABundle() error {
	c, origins := p.settings.Config, p.routes.CAs()
	if origins == "" {
		return nil
	}
	if own, err := os.ReadFile(c.CAFile); err == nil { // the previous CAs are better than not following a new primary
		p.clusterCAs = string(own)
	}
	return replaceFile(c.CABundleFile(), p.clusterCAs+"\n"+origins)
}
