package endpoint

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// sessionInterval is the time between two checks of a working endpoint. A failed check is repeated after
	// sessionRetry, with exponential backoff up to maxSessionRetry.
	sessionInterval = 5 * time.Second
	sessionRetry    = 100 * time.Millisecond
	maxSessionRetry = time.Second
	sessionTimeout  = 5 * time.Second
	// loggedSessionInterval replaces sessionInterval if PostgreSQL logs each check.
	loggedSessionInterval = 30 * time.Second
)

// checkSessions calls try periodically and after each change of the primary, and reports the results, until ctx is done.
func (n *Node) checkSessions(ctx context.Context, t *tenure, try func(context.Context, *state.Record) error) {
	for failures := 0; ctx.Err() == nil; {
		rec := n.cfg.Record()
		err := errors.New("there is no primary")
		if rec.Primary != "" {
			err = try(ctx, rec)
		}
		pause := sessionIntervalOf(rec)
		if err != nil {
			pause = backoff.Delay(sessionRetry, maxSessionRetry, failures)
			failures++
		} else {
			failures = 0
		}
		t.change(func(r *state.EndpointReport) {
			switch {
			case err == nil:
				r.WritableTerm = rec.Term
				r.SessionError = ""
			case failures > 1: // a single session may have been terminated
				r.WritableTerm = 0
				r.SessionError = strings.Join(strings.Fields(err.Error()), " ")
			}
		})
		// Run puts the result into the node's report.
		n.decideAgain()
		n.awaitOtherPrimary(ctx, rec, pause)
	}
}

// sessionIntervalOf returns the time between two checks of a working endpoint.
func sessionIntervalOf(rec *state.Record) time.Duration {
	if !pgconf.LogsConnections(rec.Assignments[rec.Primary]) {
		return sessionInterval
	}
	if rec.Spec.EndpointIsPooled() {
		return sessionInterval // the pooler reuses its connection to the server
	}
	return loggedSessionInterval
}

// awaitOtherPrimary returns when the primary or its term is no longer that of rec, after the timeout, or when ctx is done.
func (n *Node) awaitOtherPrimary(ctx context.Context, rec *state.Record, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		changed := n.cfg.Changed()
		if now := n.cfg.Record(); now.Term != rec.Term || now.Primary != rec.Primary {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// writableQuery returns whether the server is a standby, and whether the session is read-only by default. A default of
// ramd's database does not concern applications.
const writableQuery = `SELECT pg_catalog.pg_is_in_recovery(),
  setting::boolean AND source OPERATOR(pg_catalog.<>) 'database'
FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) 'default_transaction_read_only'`

// trySession returns an error unless a new connection through the endpoint gets a writable session.
func (n *Node) trySession(ctx context.Context, rec *state.Record) error {
	ctx, cancel := context.WithTimeout(ctx, sessionTimeout)
	defer cancel()
	own, _ := rec.Spec.Node(n.cfg.Node)
	conn, err := n.logIn(ctx, rec, own, func(config *pgx.ConnConfig) {
		useVirtualAddress(config, rec.Spec.Endpoint.AddressIn(own.Site), own.Host)
	})
	if err != nil {
		return err
	}
	defer session.Close(conn)

	var isStandby, isReadOnly bool
	if err := conn.QueryRow(ctx, writableQuery).Scan(&isStandby, &isReadOnly); err != nil {
		return err
	}
	primary := rec.Assignments[rec.Primary]
	const name = pgconf.ReadOnlySetting
	switch {
	case isStandby:
		return errors.New("it leads to a standby")
	case isReadOnly && !pgconf.IsReadOnly(name, primary.Settings[name], primary.Server.Version):
		return errors.New(name + " is on, although the spec does not set it")
	}
	return nil
}

// logIn logs in at the port on which a node would serve the endpoint. route may change the addresses of the connection.
// logIn sends none of pg.SessionSettings, which would hide the defaults that applications get.
func (n *Node) logIn(
	ctx context.Context, rec *state.Record, target spec.Node, route func(*pgx.ConnConfig),
) (conn *pgx.Conn, err error) {
	role := pg.OwnSuperuser
	if rec.Spec.EndpointIsPooled() { // a pooler admits no superuser
		role = state.PoolerRole
	}
	server := &state.Upstream{Host: target.Host, Port: rec.Spec.EndpointPort(target)}
	caFile := filepath.Join(n.cfg.DataDir, transport.CABundleFile)
	info := pgconf.ConninfoTo(server, rec.Assignments[n.cfg.Node], role, caFile, nil)
	info["dbname"] = pg.Database
	config, err := pgx.ParseConfig(info.String())
	if err != nil {
		return nil, err
	}
	config.RequireAuth = pg.SCRAM
	config.RuntimeParams = map[string]string{"application_name": "ramd endpoint check"}
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // an older PgBouncer has no prepared statements
	route(config)

	for _, secrets := range rec.AcceptedSecrets() { // there are two during a rotation
		config.Password = secrets.Superuser
		if role == state.PoolerRole {
			config.Password = secrets.Pooler()
		}
		conn, err = pgx.ConnectConfig(ctx, config)
		if err == nil {
			break
		}
	}
	return conn, err
}

// useVirtualAddress makes a connection go from this node's host to the virtual address. It does nothing for the zero
// address.
func useVirtualAddress(config *pgx.ConnConfig, virtual netip.Addr, ownHost string) {
	if !virtual.IsValid() {
		return
	}
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{virtual.String()}, nil }
	// The kernel would use the virtual address as the source too, and pg_hba.conf may list only the node's.
	if source, err := netip.ParseAddr(ownHost); err == nil && source.Is4() == virtual.Is4() {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: source.AsSlice()}}
		config.DialFunc = dialer.DialContext
	}
}
