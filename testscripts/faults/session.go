package faults

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Pace is a client's write interval and its timeout for statements and connections. The defaults for zero fields are 5
// ms and 500 ms.
type Pace struct {
	Every, Timeout time.Duration
}

// session is a client that runs transactions sequentially, reusing its connection until it fails.
//
// Like libpq with multiple hosts, it tries each host until one accepts writes. The most recently failed host is tried
// last.
type session struct {
	table string
	// keep makes the session stay connected to a server that rejects writes.
	keep   bool
	pace   Pace
	hosts  []*pgconn.Config
	stop   context.CancelFunc
	ended  sync.WaitGroup
	warned string // the server's warning for the current statement
}

// start runs a client until end is called, or the test ends.
func (s *session) start(c *Cluster, p Pace, table string, config *pgx.ConnConfig, run func(context.Context)) {
	ctx, stop := context.WithCancel(context.Background())
	s.table, s.stop, s.hosts = table, stop, splitByHost(config)
	s.pace = Pace{Every: cmp.Or(p.Every, 5*time.Millisecond), Timeout: cmp.Or(p.Timeout, 500*time.Millisecond)}
	for _, h := range s.hosts {
		h.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
			if n.SeverityUnlocalized == "WARNING" {
				s.warned = n.Message
			}
		}
	}
	s.ended.Go(func() { run(ctx) })
	c.T().Cleanup(s.end)
}

func (s *session) end() {
	s.stop()
	s.ended.Wait()
}

// splitByHost splits a multi-host configuration into one configuration per host.
func splitByHost(config *pgx.ConnConfig) []*pgconn.Config {
	first := config.Config.Copy()
	first.Fallbacks = nil
	hosts := []*pgconn.Config{first}
	for _, f := range config.Fallbacks {
		next := first.Copy()
		next.Host, next.Port, next.TLSConfig = f.Host, f.Port, f.TLSConfig
		hosts = append(hosts, next)
	}
	return hosts
}

// each calls do at the client's pace whenever it has a connection. do reports whether the connection can be reused.
func (s *session) each(ctx context.Context, do func(*pgconn.PgConn) (reusable bool)) {
	var conn *pgconn.PgConn
	for ctx.Err() == nil {
		began := time.Now()
		if conn == nil {
			conn = s.connect(ctx)
		}
		if conn != nil && !do(conn) {
			s.failed()
			closeNow(conn)
			conn = nil
		}
		clock.Sleep(ctx, time.Until(began.Add(s.pace.Every)))
	}
	if conn != nil {
		closeNow(conn)
	}
}

// connect tries each host once. It returns nil if none accepts writes.
func (s *session) connect(ctx context.Context) *pgconn.PgConn {
	for range s.hosts {
		attempt, cancel := context.WithTimeout(ctx, s.pace.Timeout)
		conn, err := pgconn.ConnectConfig(attempt, s.hosts[0])
		cancel()
		if err == nil {
			return conn
		}
		s.failed()
	}
	return nil
}

// failed moves the current host to the end of the list.
func (s *session) failed() { s.hosts = append(s.hosts[1:], s.hosts[0]) }

// result is the outcome of a statement.
type result struct {
	sent, ended time.Time
	value       string // the first column of the first row
	// reason is the error or warning of an unacknowledged statement, and empty otherwise.
	reason   string
	rejected bool // it certainly had no effect
	reusable bool // the connection can be reused
}

// do runs one statement as a transaction. Stopping the client does not interrupt it, so that a pending response is not
// lost.
func (s *session) do(conn *pgconn.PgConn, sql string) result {
	ctx, cancel := context.WithTimeout(context.Background(), s.pace.Timeout)
	defer cancel()
	s.warned = ""
	a := result{sent: time.Now()}
	results, err := conn.Exec(ctx, sql).ReadAll()
	a.ended = time.Now()
	// pgconn.SafeToRetry is not used, because it returns true for a statement that was sent on a connection that has
	// since closed.
	var pgErr *pgconn.PgError
	switch {
	case err == nil:
		a.reason, a.reusable = s.warned, true
		if len(results[0].Rows) > 0 {
			a.value = string(results[0].Rows[0][0])
		}
		return a
	case errors.As(err, &pgErr) && pgErr.SeverityUnlocalized == "ERROR":
		a.rejected, a.reusable = true, s.keep
	}
	a.reason = err.Error()
	return a
}

// closeNow closes a connection without waiting for a possibly unresponsive server.
func closeNow(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx)
}

var rootCertificate = regexp.MustCompile(`sslrootcert=[^& ]*`)

// Superuser returns the configuration for a session of the superuser from the client host. It uses the DSN that
// ramctrl connect dsn prints, which tries all data nodes in turn until one accepts writes.
func (c *Cluster) Superuser() *pgx.ConnConfig {
	c.T().Helper()
	if c.superuser != nil {
		return c.superuser.Copy()
	}
	role, err := c.Credentials()
	c.must(err)
	args := []string{"dsn", "--driver", "pgx", "--user", role.User}
	if c.Net.bridged { // the spec may have an endpoint
		args = append(args, "--nodes")
	}
	// The file is not needed without TLS, and the ramd of an earlier release does not supply it.
	dsn := rootCertificate.ReplaceAllString(strings.TrimSpace(c.CtlOK(args...)), "sslrootcert=system")
	config, err := pgx.ParseConfig(dsn)
	c.must(err)
	config.Password = role.Password
	// TLS is optional for clients. Without it, measurements do not include the handshake.
	config.TLSConfig = nil
	plain := []*pgconn.FallbackConfig{{Host: config.Host, Port: config.Port}}
	for _, f := range config.Fallbacks {
		if !slices.ContainsFunc(plain, func(p *pgconn.FallbackConfig) bool { return p.Host == f.Host && p.Port == f.Port }) {
			plain = append(plain, &pgconn.FallbackConfig{Host: f.Host, Port: f.Port})
		}
	}
	config.Fallbacks = plain[1:]
	config.DialFunc = c.Client.Dial
	config.RuntimeParams["application_name"] = "faults"
	c.superuser = config
	return config.Copy()
}

// UseSuperuser makes all clients log in as role, with a DSN that lists every node. It is for servers that ram does not
// manage, and lasts until the next UseSpec.
func (c *Cluster) UseSuperuser(role cluster.Credentials) {
	c.T().Helper()
	var hosts []string
	for _, name := range c.names {
		hosts = append(hosts, c.Host(name))
	}
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": strings.Join(hosts, ","), "port": "5432", "user": role.User, "password": role.Password,
		"dbname": pg.Database, "sslmode": "disable", "target_session_attrs": "read-write",
	}.String())
	c.must(err)
	config.DialFunc = c.Client.Dial
	c.superuser = config
	c.SetCredentials(role)
}

// at restricts a configuration to one node, which may be a standby, and connects from the given host.
func at(config *pgx.ConnConfig, node, from *Host) *pgx.ConnConfig {
	one := config.Copy()
	one.Host, one.Fallbacks, one.ValidateConnect, one.DialFunc = node.Addr.String(), nil, nil, from.Dial
	return one
}

// ExecPrimary runs statements on the node that accepts writes.
func (c *Cluster) ExecPrimary(sql string) {
	c.T().Helper()
	c.exec(c.Superuser(), sql)
}

// exec runs statements sequentially in one session.
func (c *Cluster) exec(config *pgx.ConnConfig, statements ...string) {
	c.T().Helper()
	ctx, cancel := context.WithTimeout(context.Background(), cluster.Timeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, config)
	// The timeout of one login is short, because a host may be cut off. A busy machine can exceed it.
	for retries := 2; retries > 0 && errors.Is(err, context.DeadlineExceeded); retries-- {
		conn, err = pgx.ConnectConfig(ctx, config)
	}
	if err != nil {
		c.T().Fatalf("%q: %v\n%s", statements, err, c.Dump())
	}
	defer conn.Close(ctx)
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			c.T().Fatalf("%s: %v\n%s", sql, err, c.Dump())
		}
	}
}
