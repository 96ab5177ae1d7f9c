package pooler

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/routing/pooler/pgbouncer"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// confirmInterval is the time before the first retry of a check for which a run waits.
	confirmInterval = 200 * time.Millisecond
	// staleAfter is how long a difference lasts before it is reported as such. A standby replays a change sooner.
	staleAfter = 10 * time.Second
	// repairInterval is the time between two refreshes for a difference that a refresh has not removed.
	repairInterval = 30 * time.Second
)

// differenceError describes what the new clients of a pooler get instead of the primary's settings.
type differenceError struct{ text string }

func (e differenceError) Error() string { return e.text }

var errNotLoaded = errors.New("PgBouncer has not loaded the current revision yet")

// poolChecker has the poolers of a node refresh their pools, and verifies the result. It runs beside Node.keep, because
// its waits must not delay the change to a new primary.
type poolChecker struct {
	*Node
	confirmed state.Milestone
	// differsSince is when the present series of differences began; zero for none.
	differsSince time.Time
	verified     map[*service]verification
}

// verification is the latest comparison of a pooler with its server.
type verification struct {
	// refreshes is pgbouncer.Pools.Refreshes at that time.
	refreshes uint64
	at        time.Time
	// difference is empty if there was none.
	difference string
}

// run checks the poolers periodically, and at each milestone, until ctx is done.
func (c *poolChecker) run(ctx context.Context) {
	var checked state.Milestone
	var checkedAt time.Time
	retries := 0
	for {
		changed := c.cfg.Changed()
		rec := c.cfg.Record()
		pause := pgbouncer.RefreshInterval
		isAwaited := rec.AwaitsPools() && !rec.Run.HasWork() && c.confirmed != rec.Milestone()
		isNew := checked != rec.Milestone()
		if isNew {
			retries = 0
		}
		if isAwaited {
			pause = backoff.Delay(confirmInterval, pause, retries)
		}
		if isAwaited && isNew || time.Since(checkedAt) >= pause {
			c.publish(c.check(ctx, rec, isAwaited))
			retries++
			checked = rec.Milestone()
			checkedAt = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(pause - time.Since(checkedAt)):
		}
	}
}

func (c *poolChecker) publish(next *state.PoolsReport) {
	before := c.pools.Swap(next)
	if next == nil || before != nil && *before == *next {
		return
	}
	if next.State == state.PoolsStale && (before == nil || before.State != state.PoolsStale) {
		c.cfg.Logger.Warn().Str("reason", next.Reason).Msg("the pooler of this node has outdated settings")
	}
	if c.cfg.ReportNow != nil {
		c.cfg.ReportNow()
	}
}

// check returns the next report, or nil if ramd runs no pooler on this node. If isAwaited is set, it verifies the poolers
// even if they have not been refreshed.
func (c *poolChecker) check(ctx context.Context, rec *state.Record, isAwaited bool) *state.PoolsReport {
	if rec.Spec == nil || !rec.Spec.EndpointIsPooled() || c.writes.report.Load() == nil {
		return nil
	}
	err := c.checkBoth(ctx, rec, isAwaited)
	if _, differs := errors.AsType[differenceError](err); !differs {
		c.differsSince = time.Time{}
	} else if c.differsSince.IsZero() {
		c.differsSince = time.Now()
	}
	report := &state.PoolsReport{Confirmed: c.confirmed, State: state.PoolsUnknown}
	switch {
	case err == nil:
		// A periodic check must not confirm the last milestone of a run, because it may omit the verification.
		if isAwaited {
			c.confirmed = rec.Milestone()
		}
		return &state.PoolsReport{Confirmed: c.confirmed, State: state.PoolsCurrent}
	case errors.Is(err, pgbouncer.ErrNoRefresh):
		report.State = state.PoolsUnsupported
		err = fmt.Errorf("%w: send the parent process of each PgBouncer SIGTERM, which disconnects its clients, "+
			"and ramd starts a new one", err)
	case !c.differsSince.IsZero() && time.Since(c.differsSince) >= staleAfter:
		report.State = state.PoolsStale
	}
	report.Reason = err.Error()
	return report
}

func (c *poolChecker) checkBoth(ctx context.Context, rec *state.Record, verify bool) error {
	writes, err := c.checkService(ctx, rec, c.writes, verify)
	if !c.reads.wanted(rec.Spec.Pooler) {
		return err
	}
	reads, readErr := c.checkService(ctx, rec, c.reads, verify)
	switch {
	case err != nil:
		return err
	case readErr != nil:
		return fmt.Errorf("read_port: %w", readErr)
	}
	for _, primary := range writes.Servers {
		for _, server := range reads.Servers {
			if reads.Settings[server.Node] != writes.Settings[primary.Node] {
				return differenceError{fmt.Sprintf("read_port leads to node %s, which has not replayed the latest "+
					"settings of roles and databases", server.Node)}
			}
		}
	}
	return nil
}

// checkService refreshes and verifies one pooler.
func (c *poolChecker) checkService(ctx context.Context, rec *state.Record, s *service, verify bool) (pgbouncer.Pools, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	loaded := s.report.Load()
	supervisor := pgbouncer.Client{Dir: s.dir}
	pools, err := supervisor.Refresh(ctx, refreshFor(rec))
	switch {
	case isNotRunning(err):
		return pools, nil // PgBouncer does not outlive its supervisor
	case err != nil:
		return pools, err
	case loaded == nil || loaded.Revision < rec.Revision:
		return pools, errNotLoaded
	case loaded.Problem != "" && len(pools.InUse) > 0: // it serves clients with settings that it could not replace
		return pools, errors.New(loaded.Problem)
	}

	last := c.verified[s]
	isSame := pools.Refreshes == last.refreshes
	switch {
	case isSame && last.difference != "" && time.Since(last.at) < repairInterval:
		return pools, differenceError{last.difference}
	case isSame && last.difference == "" && !verify:
		return pools, nil
	}
	difference := c.compare(ctx, rec, s, pools)
	if difference != "" {
		// The cause may be one that the supervisor cannot observe, or a change between the two logins.
		if pools, err = supervisor.Refresh(ctx, pgbouncer.Refresh{Force: true}); err != nil {
			return pools, err
		}
		difference = c.compare(ctx, rec, s, pools)
	}
	c.verified[s] = verification{refreshes: pools.Refreshes, at: time.Now(), difference: difference}
	if difference != "" {
		return pools, differenceError{difference}
	}
	return pools, nil
}

// refreshFor returns the reasons for a refresh that the cluster state has.
func refreshFor(rec *state.Record) pgbouncer.Refresh {
	r := pgbouncer.Refresh{Request: rec.LastReload()}
	if rec.Run.HasWork() { // the servers may not have loaded the spec yet
		return r
	}
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %q", rec.Spec.Postgres.Parameters, rec.Spec.Postgres.HBA) // fmt sorts the keys
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if len(n.Parameters) > 0 {
			fmt.Fprintf(hash, " %q %q", n.Name, n.Parameters)
		}
	}
	r.Configuration = fmt.Sprintf("%x", hash.Sum(nil))
	return r
}

// compare logs in to the pools that are in use, and returns the first pooling.Difference. A login that fails shows no
// difference: the role may have lost its access, or reached its connection limit.
func (c *poolChecker) compare(ctx context.Context, rec *state.Record, s *service, pools pgbouncer.Pools) string {
	settings := s.settings.Load()
	if settings == nil || len(pools.Servers) == 0 {
		return ""
	}
	compared := map[pooling.Pool]bool{}
	for _, pool := range pools.InUse {
		password, known := c.declaredPassword(rec, pool.Role)
		if !known {
			// The pool for lookups is refreshed with the others of its database, and has that database's settings.
			pool.Role = state.PoolerRole
			password = settings.Password
		}
		if compared[pool] {
			continue
		}
		compared[pool] = true
		difference, err := settings.Compare(ctx, pools.Servers[0], pool, password)
		if err != nil && known {
			// The database's settings can be compared nevertheless.
			ofLogin := pooling.Pool{Database: pool.Database, Role: state.PoolerRole}
			difference, err = settings.Compare(ctx, pools.Servers[0], ofLogin, settings.Password)
		}
		if err != nil {
			c.cfg.Logger.Debug().Err(err).Str("database", pool.Database).Str("role", pool.Role).
				Msg("could not compare a pool with its server")
		}
		if difference != "" {
			return difference
		}
	}
	return ""
}

// declaredPassword returns the password of a role, and whether the spec has one with which ramd can log in.
func (c *poolChecker) declaredPassword(rec *state.Record, role string) (string, bool) {
	i := slices.IndexFunc(rec.Spec.Roles, func(r spec.Role) bool { return r.Name == role })
	if i < 0 || !pooling.MayRoute(rec.Spec, rec.Spec.Roles[i]) {
		return "", false
	}
	password, err := c.cfg.RolePassword(rec.Spec.Roles[i])
	return password, err == nil && !session.IsHashed(password)
}
