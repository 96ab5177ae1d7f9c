package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// Session runs several statements of the superuser on one node's PostgreSQL. A server
// process for each of them would cost more than most statements. It connects when it is
// first used, and again when its connection was lost.
type Session struct {
	c    *Cluster
	node string
	conn *pgx.Conn
}

// Session returns a session with a node. Close it before somebody counts the sessions.
func (c *Cluster) Session(node string) *Session {
	s := &Session{c: c, node: node}
	c.t.Cleanup(s.Close)
	return s
}

// Close ends the session; another statement begins a new one.
func (s *Session) Close() {
	if s.conn != nil {
		ctx, cancel := s.c.context(5 * time.Second)
		defer cancel()
		_ = s.conn.Close(ctx)
		s.conn = nil
	}
}

// Query returns the one column of a query as text.
func (s *Session) Query(sql string, args ...any) []string {
	s.c.t.Helper()
	got, err := column[string](s, sql, args...)
	if err != nil {
		s.c.t.Fatalf("node %s: %s: %v\n%s", s.node, sql, err, s.c.Picture())
	}
	return got
}

// column runs a query with one column.
func column[T any](s *Session, sql string, args ...any) ([]T, error) {
	if s.conn == nil || s.conn.IsClosed() {
		conn, err := s.c.connect(s.node, pg.Database)
		if err != nil {
			return nil, err
		}
		s.conn = conn
	}
	ctx, cancel := s.c.context(30 * time.Second)
	defer cancel()
	rows, err := s.conn.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[T])
}

// Column runs a query with one column on a node, in a session of its own. It does not fail the test.
func Column[T any](c *Cluster, node, sql string, args ...any) ([]T, error) {
	s := &Session{c: c, node: node}
	defer s.Close()
	return column[T](s, sql, args...)
}

// Connect opens a session of the superuser on a node's PostgreSQL; the end of the
// test closes it.
func (c *Cluster) Connect(node string) *pgx.Conn {
	c.t.Helper()
	return c.ConnectTo(node, pg.Database)
}

// ConnectTo is Connect with another database.
func (c *Cluster) ConnectTo(node, database string) *pgx.Conn {
	c.t.Helper()
	conn, err := c.connect(node, database)
	if err != nil {
		c.t.Fatalf("connect to PostgreSQL of node %s: %v\n%s", node, err, c.Picture())
	}
	c.t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// Credentials are those of PostgreSQL's superuser.
type Credentials struct {
	User     string `json:"user"`
	Password string `json:"password"`
}

// Credentials fetches the superuser's credentials from a running ramd. A cluster of NewOn caches them, so that its
// servers can be queried while all ramds are frozen or stopped.
func (c *Cluster) Credentials() (Credentials, error) {
	if c.credentials != nil {
		return *c.credentials, nil
	}
	var role Credentials
	if err := c.askAny("/credentials", &role); err != nil {
		return Credentials{}, fmt.Errorf("credentials: %w", err)
	}
	if c.remote {
		c.credentials = &role
	}
	return role, nil
}

func (c *Cluster) connect(node, database string) (*pgx.Conn, error) {
	role, err := c.Credentials()
	if err != nil {
		return nil, err
	}
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": c.Host(node), "port": "5432", "user": role.User, "password": role.Password, "dbname": database,
		"sslmode": "prefer", "options": pg.CommandLineOptions(ownSettings),
	}.String())
	if err != nil {
		return nil, err
	}
	config.DialFunc = c.network.Dial
	ctx, cancel := c.context(15 * time.Second)
	defer cancel()
	return pgx.ConnectConfig(ctx, config)
}

// ownSettings keep what a test has the cluster set for everybody's sessions out of its own.
var ownSettings = map[string]string{
	"role": "none", "default_transaction_isolation": "read committed", "default_transaction_read_only": "off", "search_path": "public",
	"statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0", "exit_on_error": "off",
	"session_preload_libraries": "", "local_preload_libraries": "", "standard_conforming_strings": "on",
}
