package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
)

// templateDatabase is the fallback if pg.Database has been dropped. CREATE DATABASE waits only 5 s for sessions in the
// template to close, so ramd keeps its sessions there short.
const templateDatabase = "template1"

// The roles and databases for logging in, in order of preference. Operators may alter or drop any of them, but rarely
// all at once. The primary's ramd logs in with those that remain, and repairs pg.OwnSuperuser and pg.Database.
var (
	roles     = []string{pg.OwnSuperuser, pg.Superuser}
	databases = []string{pg.Database, templateDatabase}
)

// retryAfter is how long a fallback is used before the first choice is retried.
const retryAfter = time.Minute

// LoginCache caches the role and database with which ramd last logged in to a server, so that later sessions need only
// one attempt. The zero value is ready to use. Its methods are safe for concurrent use.
type LoginCache struct {
	mu             sync.Mutex
	role, database int // indexes in roles and databases
	since          time.Time
	externalRole   string           // the role on an externally created server; empty otherwise
	logins         map[string]int64 // the number of ramd's sessions so far, by database
}

// loginCacheKey is the key of a session's LoginCache in its custom data.
const loginCacheKey = "ram.logins"

// count records a new session, so that ramd's own sessions do not change a CatalogStamp.
func (e *LoginCache) count(conn *pgconn.PgConn, database string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.logins == nil {
		e.logins = map[string]int64{}
	}
	e.logins[database]++
	conn.CustomData()[loginCacheKey] = e
}

// ownLogins returns the number of ramd's sessions so far in each database of a session's server, or nil if unknown.
func ownLogins(conn *pgx.Conn) map[string]int64 {
	e, ok := conn.PgConn().CustomData()[loginCacheKey].(*LoginCache)
	if !ok {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return maps.Clone(e.logins)
}

// Connect calls connect with each candidate role and database in turn until the server accepts both. If all are
// rejected, it returns the joined errors. Any other error is returned immediately.
func (e *LoginCache) Connect(ctx context.Context, connect func(ctx context.Context, role, database string) (*pgx.Conn, error)) (*pgx.Conn, error) {
	role, database := e.last()
	rolesLeft, databasesLeft := len(roles)-1, len(databases)-1
	var rejections []error
	for {
		conn, err := connect(ctx, roles[role], databases[database])
		switch {
		case err == nil:
			e.remember(role, database)
			return conn, nil
		case HasCode(err, roleRejected...) && rolesLeft > 0:
			rolesLeft--
			role = (role + 1) % len(roles)
		case HasCode(err, databaseRejected...) && databasesLeft > 0:
			databasesLeft--
			database = (database + 1) % len(databases)
		case HasCode(err, roleRejected...), HasCode(err, databaseRejected...):
			return nil, errors.Join(append(rejections, err)...)
		default:
			return nil, err
		}
		rejections = append(rejections, err)
	}
}

// SQLSTATEs with which PostgreSQL rejects a login. See https://www.postgresql.org/docs/current/errcodes-appendix.html.
var (
	// The role does not exist, cannot log in, has another password, has no entry in pg_hba.conf, or is not a superuser
	// and so cannot set ramd's session settings.
	roleRejected = []string{"28000", "28P01", "42501"}
	// The database does not exist, or accepts no connections.
	databaseRejected = []string{"3D000", "55000"}
)

func (e *LoginCache) last() (role, database int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.since) > retryAfter {
		return 0, 0
	}
	return e.role, e.database
}

func (e *LoginCache) remember(role, database int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.externalRole = ""
	if role != e.role || database != e.database || time.Since(e.since) > retryAfter {
		e.role = role
		e.database = database
		e.since = time.Now()
	}
}

// ExpectNew makes the next sessions begin with pg.Superuser, because pg.OwnSuperuser may not exist yet.
func (e *LoginCache) ExpectNew() { e.remember(slices.Index(roles, pg.Superuser), 0) }

// rememberExternal records the role with which ramd logged in to an externally created server.
func (e *LoginCache) rememberExternal(role string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.externalRole = role
}

// Reset makes the next session start with the preferred role and database. Call it after repairing them.
func (e *LoginCache) Reset() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.since = time.Time{}
}

// IsReusable reports whether a session may stay open. A session with the fallback role is replaced periodically, and a
// session in the template database must be closed promptly.
func (e *LoginCache) IsReusable(conn *pgx.Conn) bool {
	used := conn.Config()
	if used.Database == templateDatabase {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return used.User == roles[0] || used.User == e.externalRole || time.Since(e.since) <= retryAfter
}
