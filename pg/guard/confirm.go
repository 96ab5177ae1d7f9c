package guard

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
)

// Login describes the guard's own session on the Unix socket of its server. The role must be a superuser.
type Login struct {
	SocketDir string `json:"socket_dir"`
	Port      int    `json:"port"`
	Role      string `json:"role"`
	Password  string `json:"password"`
	Database  string `json:"database"`
	// Settings are the parameters of the session. They must include synchronous_commit = local.
	Settings map[string]string `json:"settings,omitempty"`
	// Successors is ignored.
	Successors Successors `json:"successors,omitzero"`
}

// Successors is sent by a ramd of version 0.2. It is decoded only so that it is not reported as an unknown field.
type Successors struct {
	Servers  []pg.Conninfo `json:"servers,omitempty"`
	Password string        `json:"password,omitempty"`
}

func (l Login) connect(ctx context.Context) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": l.SocketDir, "port": strconv.Itoa(l.Port), "user": l.Role, "dbname": l.Database, "sslmode": "disable",
	}.String())
	if err != nil {
		return nil, err
	}
	config.Password = l.Password
	config.RequireAuth = pg.SCRAM + ",none"
	config.RuntimeParams = l.Settings
	return pgx.ConnectConfig(ctx, config)
}

// confirmationsPerLease is how often the standbys are made to confirm a write within the duration of a lease.
const confirmationsPerLease = 5

// confirmer writes to a primary repeatedly, and reports each write that the primary's synchronous standbys have
// flushed. Those standbys still followed the primary when the write began, so no other node had been promoted by then.
type confirmer struct {
	login  atomic.Pointer[Login] // never nil
	ttl    time.Duration
	logger zerolog.Logger
	// confirmed receives the time before each confirmed write, on CLOCK_BOOTTIME.
	confirmed chan time.Duration
	cancel    context.CancelFunc
	// validUntil is when confirmations cease to renew the lease, on CLOCK_BOOTTIME; zero for never. Only the guard's
	// loop uses this field.
	validUntil time.Duration
}

// startConfirmer returns a confirmer that runs until stop is called. ttl is the duration of the leases that it renews.
func startConfirmer(login Login, ttl time.Duration, logger zerolog.Logger) *confirmer {
	ctx, cancel := context.WithCancel(context.Background())
	c := &confirmer{ttl: ttl, logger: logger, confirmed: make(chan time.Duration), cancel: cancel}
	c.login.Store(&login)
	go c.run(ctx)
	return c
}

// stop ends the confirmer. c may be nil.
func (c *confirmer) stop() {
	if c != nil {
		c.cancel()
	}
}

// confirmations returns the channel of the confirmed writes. If c is nil, the channel never delivers a value.
func (c *confirmer) confirmations() <-chan time.Duration {
	if c == nil {
		return nil
	}
	return c.confirmed
}

// update replaces the login for future connections. It keeps the previous password if the new login has none, because a
// ramd that has just started may not have the password.
func (c *confirmer) update(login Login) {
	login.Password = cmp.Or(login.Password, c.login.Load().Password)
	c.login.Store(&login)
}

func (c *confirmer) report(ctx context.Context, began time.Duration) {
	select {
	case c.confirmed <- began:
	case <-ctx.Done():
	}
}

// pollInterval is the time between two reads of the standbys' positions, and between two attempts to log in.
func (c *confirmer) pollInterval() time.Duration { return min(c.ttl/20, 100*time.Millisecond) }

// run opens one session after another until ctx is done. An error is logged only if it differs from the previous one.
func (c *confirmer) run(ctx context.Context) {
	logged := ""
	for {
		err := c.runSession(ctx)
		if !clock.Sleep(ctx, c.pollInterval()) {
			return
		}
		if err.Error() != logged {
			logged = err.Error()
			c.logger.Info().Err(err).Msg("could not check whether the standbys confirm writes; retrying")
		}
	}
}

// runSession reports confirmations until its session fails or ctx is done. It always returns an error.
func (c *confirmer) runSession(ctx context.Context) error {
	conn, err := c.login.Load().connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for {
		began := clock.SinceBoot() // before the write (S5)
		if err := c.awaitConfirmedWrite(ctx, conn); err != nil {
			return err
		}
		c.report(ctx, began)
		if !clock.Sleep(ctx, began+c.ttl/confirmationsPerLease-clock.SinceBoot()) {
			return ctx.Err()
		}
	}
}

// awaitConfirmedWrite writes a WAL record, and waits until as many synchronous standbys have flushed it as a commit
// needs. A synchronous commit would prove less, because it also returns if it is canceled or no standby is required.
func (c *confirmer) awaitConfirmedWrite(ctx context.Context, conn *pgx.Conn) error {
	var written string
	err := conn.QueryRow(ctx, `SELECT pg_logical_emit_message(true, 'ram', '')::text`).Scan(&written)
	if err != nil {
		return fmt.Errorf("write a WAL record: %w", err)
	}
	for clock.Sleep(ctx, c.pollInterval()) {
		var setting string
		var flushed []string
		err := conn.QueryRow(ctx, `SELECT current_setting('synchronous_standby_names'), array(SELECT DISTINCT
			application_name FROM pg_stat_replication WHERE flush_lsn >= $1::text::pg_lsn)`, written).Scan(&setting, &flushed)
		if err != nil {
			return fmt.Errorf("read the positions of the standbys: %w", err)
		}
		set, err := pg.ParseSyncNames(setting)
		if err != nil {
			return err
		}
		if set.K == 0 {
			continue // only the voters may renew the lease of a server that commits alone (S3)
		}
		members := slices.DeleteFunc(flushed, func(name string) bool { return !slices.Contains(set.Members, name) })
		if len(members) >= set.K {
			return nil
		}
	}
	return ctx.Err()
}

// delegate executes opDelegate. From then on, the guard renews the lease itself whenever the synchronous standbys
// confirm a write, until ramd's next renewal or, if the request has one, its timeout. The request is rejected unless
// ramd's latest renewal was for the same term and permitted a delegation.
func (g *guard) delegate(r request) *Error {
	ttl := time.Duration(r.TTLMS) * time.Millisecond
	switch {
	case g.hasEnded():
		return &Error{CodeEnded, "the server has exited or is being killed"}
	case r.Term != g.lease.term || !g.lease.policy.Delegable:
		return &Error{CodeNotDelegable, fmt.Sprintf("the standbys may not renew a lease of term %d", r.Term)}
	case r.Login == nil || ttl <= 0:
		return &Error{CodeNotDelegable, "the request has no login or no duration"}
	}
	if g.confirmer == nil {
		g.confirmer = startConfirmer(*r.Login, ttl, g.logger)
		g.logger.Info().Uint64("term", r.Term).Msg("renewing the lease for as long as the standbys confirm writes")
	}
	g.confirmer.update(*r.Login)
	g.confirmer.validUntil = 0
	if r.TimeoutMS > 0 {
		g.confirmer.validUntil = clock.SinceBoot() + time.Duration(r.TimeoutMS)*time.Millisecond
	}
	return nil
}

// renewConfirmed extends the lease after the standbys have confirmed a write. began is the time before that write, at
// which the server thus had no successor.
func (g *guard) renewConfirmed(began time.Duration) {
	c := g.confirmer
	if c.validUntil != 0 && began > c.validUntil {
		return // the delegation has lapsed
	}
	if g.hasEnded() {
		return
	}
	if began+c.ttl <= g.lease.until {
		return // the current lease lasts at least as long, and a renewal would replace it
	}
	// The new lease counts from before the write, not from its confirmation (S5 in ARCHITECTURE.md).
	if late := g.lease.renew(clock.SinceBoot(), g.lease.term, c.ttl, began, g.lease.policy); late != nil {
		return // the confirmation took longer than a lease, and the next write follows immediately
	}
	g.endDoubt()
}
