package links

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// jumboFrame is the size of the largest packets on a physical network, in bytes.
	jumboFrame = 9000
	// minEcho fills three ordinary packets, because only a later packet shows the loss of a part of the response.
	minEcho = 4400
)

// loadQuery returns a counter of the transactions that have written on a primary, and whether connections are scarce.
const loadQuery = `SELECT CASE WHEN pg_is_in_recovery() THEN 0 ELSE age('3'::xid) END,
  count(*) > 0.8 * current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'`

// commitQuery waits for no standby, because a session that does so keeps its connection even after its client has left.
// The leader observes the confirmations of its WAL instead.
const commitQuery = `SELECT pg_logical_emit_message(true, 'ram', '')`

// client is a session with which this node checks a server. A nil client has no session. Only close may be called
// concurrently with exchange.
type client struct {
	path readiness.Path
	raw  net.Conn
	// encrypted is raw after its TLS handshake, or nil.
	encrypted atomic.Pointer[tls.Conn]
	conn      *pgconn.PgConn
	// echo is a statement that exceeds one packet, as does its result.
	echo string
	// transactions is the counter of loadQuery at the time openedAt.
	transactions atomic.Int64
	openedAt     time.Time
	// pending delivers the result of the statement in progress; nil if there is none.
	pending chan error
	closed  atomic.Bool
	// losses is the number of packets that the connection had lost at the last response.
	losses uint32
}

// logIn checks a server as a new client, and returns that client if it has logged in. previous may be nil.
func (m *PathMonitor) logIn(
	ctx context.Context, rec *state.Record, path readiness.Path, previous *client,
) (*client, readiness.Probe) {
	server := &state.Upstream{Host: path.Host, Port: path.Port}
	info := pgconf.ConninfoTo(server, rec.Assignments[m.cfg.Node], pg.OwnSuperuser, m.cfg.CAFile, nil)
	config, err := configOf(info)
	if err != nil {
		return nil, readiness.Probe{} // the fault is at this node, and the Checker reports it
	}
	config.Password = rec.Secrets.Superuser
	config.RuntimeParams = pg.SessionSettings(rec.Assignments[path.To].Server.Version)
	raw, err := transport.DialAny(ctx, m.cfg.Addresses(path.Host, path.Port), transport.DialPostgres)
	if err != nil {
		return nil, readiness.Probe{Outcome: outcomeOfDial(err)}
	}
	c := &client{path: path, raw: raw, openedAt: time.Now()}
	c.begin(func() error { return c.open(config, info["sslmode"] != "") })
	probe, err := c.await(ctx)
	if err != nil {
		c.close()
		return nil, failedLogin(probe, err)
	}
	c.begin(func() error { return c.commit(previous, len(rec.Members)) })
	if _, err := c.await(ctx); err != nil {
		// The primary's own test commit reports errors, and distinguishes a slow disk from one that has stalled.
		c.close()
	}
	if !probe.Retransmitted {
		probe.Sent = time.Now() // a login has many round trips, so its duration alone shows no delay
	}
	probe.Logged = pgconf.LogsConnections(rec.Assignments[path.To])
	return c, probe
}

// failedLogin completes the probe of a login that has ended with err.
func failedLogin(probe readiness.Probe, err error) readiness.Probe {
	fault := session.LoginFault(err)
	switch {
	case probe.Outcome == readiness.Lost:
	case probe.Outcome == readiness.Skipped:
		probe.Error = state.LoginHangs
	case fault == "" && errors.As(err, new(*pgconn.PgError)):
		// The reason passes, or concerns only this client.
	case errors.As(err, new(*tls.CertificateVerificationError)):
		// Applications may trust other CAs than this node. The Checker reports it.
	default:
		probe.Error = cmp.Or(fault, err.Error())
	}
	if probe.Error != "" {
		probe.Outcome = readiness.Failed
	}
	return probe
}

// open logs in on the established connection, and performs the first exchange.
func (c *client) open(config *pgconn.Config, requiresTLS bool) error {
	conn, err := startTLS(c.raw, config.TLSConfig, requiresTLS)
	if err != nil {
		return err
	}
	if encrypted, is := conn.(*tls.Conn); is {
		c.encrypted.Store(encrypted)
	}
	config.TLSConfig = nil
	config.Fallbacks = nil
	config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		if c.conn != nil {
			return nil, net.ErrClosed // pgconn would send a cancel request after an error
		}
		return conn, nil
	}
	config.Database = pg.Database
	config.RequireAuth = pg.SCRAM
	config.RuntimeParams["application_name"] = "ramd"
	// The server must notice a lost host, whose sessions would otherwise use up its connections.
	config.RuntimeParams["tcp_keepalives_idle"] = "10"
	config.RuntimeParams["tcp_keepalives_interval"] = "5"
	config.RuntimeParams["tcp_user_timeout"] = "30000"
	// A broken library rejects every application.
	delete(config.RuntimeParams, "session_preload_libraries")
	delete(config.RuntimeParams, "local_preload_libraries")
	if c.conn, err = pgconn.ConnectConfig(context.Background(), config); err != nil {
		return err
	}
	info, err := transport.TCPInfo(c.raw)
	if err != nil {
		return err
	}
	c.echo = "SELECT '" + strings.Repeat(" ", int(max(minEcho, min(info.Advmss, jumboFrame)))) + "' AS ram_check"
	return c.run(c.echo)
}

func (c *client) run(sql string) error { return c.conn.Exec(context.Background(), sql).Close() }

// commit commits a transaction if applications have written since the previous login. It returns an error if the session
// must not be kept.
func (c *client) commit(previous *client, nodes int) error {
	result := c.conn.ExecParams(context.Background(), loadQuery, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return result.Err
	}
	transactions, _ := strconv.ParseInt(string(result.Rows[0][0]), 10, 64)
	c.transactions.Store(transactions)
	if isScarce := string(result.Rows[0][1]) == "t"; isScarce {
		return errors.New("applications need the connection")
	}
	if previous == nil || transactions == 0 {
		return nil
	}
	// The checks must not keep each other committing. The primary has at most one a second, and the others fewer.
	ofChecks := int64(time.Since(previous.openedAt).Seconds()) + int64(nodes)
	if before := previous.transactions.Load(); before == 0 || transactions-before <= ofChecks {
		return nil
	}
	return c.run(commitQuery)
}

// exchange sends the echo, unless the previous one is still pending, and waits for the response until ctx is done.
func (c *client) exchange(ctx context.Context) readiness.Probe {
	if c == nil || c.closed.Load() {
		return readiness.Probe{}
	}
	if c.pending == nil {
		c.begin(func() error { return c.run(c.echo) })
	}
	probe, err := c.await(ctx)
	switch {
	case c.closed.Load():
		return readiness.Probe{} // a new session has replaced it
	case err != nil && c.pending == nil:
		c.close()
		return readiness.Probe{Outcome: readiness.Closed}
	}
	return probe
}

// begin starts work on the connection, which close interrupts.
func (c *client) begin(work func() error) {
	done := make(chan error, 1)
	c.pending = done
	go func() { done <- work() }()
}

// await returns the error of the pending work, or that of ctx. The probe is Answered if the work has ended, and otherwise
// Lost if the kernel shows that the network is the cause.
func (c *client) await(ctx context.Context) (probe readiness.Probe, err error) {
	select {
	case err = <-c.pending:
		c.pending = nil
		probe.Outcome = readiness.Answered
	case <-ctx.Done():
		err = ctx.Err()
	}
	info, infoErr := transport.TCPInfo(c.raw)
	if infoErr != nil {
		return probe, err // pgconn has closed the connection
	}
	// A packet that arrives out of order shows that the server must retransmit an earlier one. A retransmission was
	// needless if the server reports a duplicate, as it does whenever a busy process delays the acknowledgment.
	losses := info.Total_retrans - min(info.Dsack_dups, info.Total_retrans) + info.Rcv_ooopack
	probe.Retransmitted = losses > c.losses
	probe.RoundTrip = time.Duration(info.Rtt) * time.Microsecond
	if c.pending == nil {
		c.losses = max(c.losses, losses)
	} else if probe.Retransmitted || info.Unacked > 0 || info.Notsent_bytes > 0 {
		probe.Outcome = readiness.Lost
	}
	return probe, err
}

// close ends the session without waiting for the server.
func (c *client) close() {
	if c == nil || c.closed.Swap(true) {
		return
	}
	// PostgreSQL logs a TLS connection that ends without notice.
	if encrypted := c.encrypted.Load(); encrypted != nil {
		go encrypted.Close()
		return
	}
	c.raw.Close()
}
