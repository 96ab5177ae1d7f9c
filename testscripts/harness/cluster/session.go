package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
)

// Session is a reusable superuser connection to one node's PostgreSQL, which avoids the cost of a backend per
// statement. It connects on first use, and reconnects after the connection is lost.
type Session struct {
	c    *Cluster
	node string
	conn *pgx.Conn
}

// Session returns a session with a node. Close it before any check that counts sessions.
func (c *Cluster) Session(node string) *Session {
	s := &Session{c: c, node: node}
	c.t.Cleanup(s.Close)
	return s
}

// Close closes the connection. The next statement opens a new one.
func (s *Session) Close() {
	if s.conn != nil {
		ctx, cancel := s.c.context(5 * time.Second)
		defer cancel()
		_ = s.conn.Close(ctx)
		s.conn = nil
	}
}

// Query runs a single-column query and returns the values as text. It fails the test on an error, or after Timeout.
func (s *Session) Query(sql string, args ...any) []string {
	s.c.t.Helper()
	got, err := column[string](s, Timeout, sql, args...)
	if err != nil {
		s.c.t.Fatalf("node %s: %s: %v\n%s", s.node, sql, err, s.c.Dump())
	}
	return got
}

// attemptTimeout limits a query whose error does not fail the test, so that the caller can repeat it within Timeout.
const attemptTimeout = 30 * time.Second

// column runs a single-column query. timeout does not include the time to connect.
func column[T any](s *Session, timeout time.Duration, sql string, args ...any) ([]T, error) {
	if s.conn == nil || s.conn.IsClosed() {
		conn, err := s.c.connect(s.node, pg.Database)
		if err != nil {
			return nil, err
		}
		s.conn = conn
	}
	ctx, cancel := s.c.context(timeout)
	defer cancel()
	rows, err := s.conn.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[T])
}

// Column runs a single-column query on a node in a new session. It returns an error instead of failing the test.
func Column[T any](c *Cluster, node, sql string, args ...any) ([]T, error) {
	s := &Session{c: c, node: node}
	defer s.Close()
	return column[T](s, attemptTimeout, sql, args...)
}

// Connect opens a superuser connection to a node's PostgreSQL. It is closed when the test ends.
func (c *Cluster) Connect(node string) *pgx.Conn {
	c.t.Helper()
	return c.ConnectTo(node, pg.Database)
}

// ConnectTo is like Connect, but connects to the given database.
func (c *Cluster) ConnectTo(node, database string) *pgx.Conn {
	c.t.Helper()
	conn, err := c.connect(node, database)
	if err != nil {
		c.t.Fatalf("connect to PostgreSQL of node %s: %v\n%s", node, err, c.Dump())
	}
	c.t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// Credentials are the name and password of the PostgreSQL superuser.
type Credentials struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// Credentials fetches the superuser's credentials, and returns an error if no ramd responds. A cluster created by NewOn
// caches them, so that its servers can be queried while all ramds are frozen or stopped.
func (c *Cluster) Credentials() (Credentials, error) {
	if c.credentials != nil {
		return *c.credentials, nil
	}
	var role Credentials
	ctx, cancel := c.context(15 * time.Second)
	defer cancel()
	err := c.getAny("/credentials", &role)
	// The nodes forward to a lost leader until they have elected another.
	for err != nil && strings.Contains(err.Error(), "the leader at ") && clock.Sleep(ctx, 100*time.Millisecond) {
		err = c.getAny("/credentials", &role)
	}
	if err != nil {
		return Credentials{}, fmt.Errorf("credentials: %w", err)
	}
	if c.remote {
		c.credentials = &role
	}
	return role, nil
}

// SetCredentials sets the result of Credentials, for servers that ram does not manage.
func (c *Cluster) SetCredentials(role Credentials) { c.credentials = &role }

func (c *Cluster) connect(node, database string) (*pgx.Conn, error) {
	role, err := c.Credentials()
	if err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": c.Host(node), "port": "5432", "user": role.User, "password": role.Password, "dbname": database,
		"sslmode": "prefer", "options": pg.CommandLineOptions(sessionSettings),
	}.String())
	if err != nil {
		return nil, err
	}
	config.DialFunc = c.network.Dial
	ctx, cancel := c.context(15 * time.Second)
	defer cancel()
	return pgx.ConnectConfig(ctx, config)
}

// sessionSettings override, in the harness's sessions, any cluster-wide settings that a test has changed.
var sessionSettings = map[string]string{
	"role": "none", "default_transaction_isolation": "read committed", "default_transaction_read_only": "off",
	"search_path":       "public",
	"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0", "exit_on_error": "off",
	"session_preload_libraries": "", "local_preload_libraries": "", "standard_conforming_strings": "on",
}
