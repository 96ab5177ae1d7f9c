package pgbouncer

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

// Refresh has the reasons for a refresh of all pools that the supervisor cannot observe. With the zero value, it
// refreshes only the pools whose pooling.Defaults have changed.
type Refresh struct {
	// Request increases with each request of an operator.
	Request uint64 `json:"request,omitempty"`
	// Configuration identifies the parameters and hba rules that the servers have loaded; empty if unknown. It covers
	// those that state.PoolerRole may not read.
	Configuration string `json:"configuration,omitempty"`
	// Force refreshes the pools in any case.
	Force bool `json:"force,omitempty"`
}

// Pools describes PgBouncer's pools after a Refresh. It is zero if a server cannot be read and no application has a
// pool.
type Pools struct {
	// Servers has the server of the pools. Only a supervisor of ram 0.2 can have several.
	Servers []pooling.Server `json:"servers"`
	// Settings identifies the settings of roles and databases on each of them, by node.
	Settings map[string]string `json:"settings"`
	// Refreshes counts the refreshes since the supervisor started.
	Refreshes uint64 `json:"refreshes,omitempty"`
	// InUse are up to maxInUse pools of applications that have a client or a server connection.
	InUse []pooling.Pool `json:"in_use,omitempty"`
}

const (
	// RefreshInterval is the time between two comparisons of the server's pooling.Defaults.
	RefreshInterval = 2 * time.Second
	// maxInUse limits the logins with which ramd verifies a pooler.
	maxInUse = 20
)

// refresher is the state of process.refresh.
type refresher struct {
	mu sync.Mutex // held during a refresh, and locked before process.mu
	// session is the connection to the server of the pools, or nil.
	session *serverSession
	// defaults are those that no pool predates. They are zero if unknown.
	defaults pooling.Defaults
	// handled has the latest Request and Configuration.
	handled   Refresh
	refreshes uint64
	triedAt   time.Time
}

// serverSession is the connection through which a refresher reads the defaults of one server.
type serverSession struct {
	server pooling.Server
	conn   *pgconn.PgConn
	// parameters is the result of parametersQuery, as of the state loaded; see defaultsQuery.
	parameters, loaded string
}

// keepRefreshed refreshes outdated pools while ramd does not request that, until ctx is done.
func (p *process) keepRefreshed(ctx context.Context) {
	f := &p.refresher
	for ctx.Err() == nil {
		f.mu.Lock()
		wait := 2*RefreshInterval - time.Since(f.triedAt)
		f.mu.Unlock()
		if wait <= 0 {
			_, _ = p.refresh(ctx, Refresh{}) // a failure is retried, and ramd reports it when it runs
		}
		clock.Sleep(ctx, max(wait, RefreshInterval/2))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeSession()
}

// refresh makes the outdated pools discard what they have cached. No client is disconnected, and a server connection
// that is in use is closed when its client releases it. It returns an error if an application's pool may be outdated.
func (p *process) refresh(ctx context.Context, r Refresh) (Pools, error) {
	f := &p.refresher
	f.mu.Lock()
	defer f.mu.Unlock()
	f.triedAt = time.Now()
	p.mu.Lock()
	settings := p.settings
	target := p.target
	isHeld := p.hold != nil
	p.mu.Unlock()
	if isHeld {
		return Pools{}, errHeld
	}
	f.accept(r)

	// The order matters: a pool that is created after the list has connected after the defaults were read.
	defaults, readErr := f.readDefaults(ctx, settings, target)
	list, err := p.listPools(ctx, settings)
	if err != nil {
		return Pools{}, err
	}
	if readErr == nil {
		defaults.Logins, readErr = readLogins(ctx, f.session.conn, list.applications)
	}
	switch {
	case readErr != nil && len(list.applications) == 0:
		return Pools{}, nil // as in a new cluster, which lacks state.PoolerRole
	case readErr != nil:
		// New server connections might fail too, so the present ones are kept.
		return Pools{}, fmt.Errorf("read the settings of node %s: %w", target.Node, readErr)
	}

	if outdated := defaults.Outdated(f.defaults, list.all); len(outdated) > 0 {
		if err := reconnect(ctx, settings.Config, outdated); err != nil {
			return Pools{}, fmt.Errorf("refresh the pools: %w", err)
		}
		f.refreshes++
		p.log.Info().Int("databases", len(outdated)).Msg("refreshed the pools")
	}
	f.defaults = defaults
	digest := sha256.Sum256(fmt.Appendf(nil, "%q", defaults.Settings)) // fmt sorts the keys
	return Pools{
		Servers: []pooling.Server{target}, Settings: map[string]string{target.Node: fmt.Sprintf("%x", digest)},
		Refreshes: f.refreshes, InUse: list.inUse,
	}, nil
}

// accept outdates all pools if r has a new reason. That lasts until a refresh has succeeded.
func (f *refresher) accept(r Refresh) {
	isReconfigured := r.Configuration != "" && f.handled.Configuration != "" && r.Configuration != f.handled.Configuration
	if r.Force || r.Request > f.handled.Request || isReconfigured {
		f.defaults = pooling.Defaults{}
	}
	f.handled.Request = max(f.handled.Request, r.Request)
	if r.Configuration != "" {
		f.handled.Configuration = r.Configuration
	}
}

// poolList has PgBouncer's pools, except that of its console.
type poolList struct {
	all []pooling.Pool
	// applications are the pools other than those for lookups. inUse is Pools.InUse.
	applications, inUse []pooling.Pool
}

func (p *process) listPools(ctx context.Context, s Settings) (list poolList, err error) {
	if !p.bouncer.running() {
		return list, nil
	}
	rows, err := command(ctx, s.Config, "SHOW POOLS")
	if err != nil {
		return list, fmt.Errorf("list the pools: %w", err)
	}
	for _, row := range rows {
		pool := pooling.Pool{Database: row["database"], Role: row["user"]}
		if pool.Database == pooling.ConsoleDatabase {
			continue
		}
		list.all = append(list.all, pool)
		if pool.Role == state.PoolerRole {
			continue
		}
		list.applications = append(list.applications, pool)
		load := sum([]map[string]string{row}, &p.bouncer.rejections)
		if load.Clients+load.Connections > 0 && len(list.inUse) < maxInUse {
			list.inUse = append(list.inUse, pool)
		}
	}
	return list, nil
}

// loginWaitTimeout is how long reconnect waits for a moment in which PgBouncer does not log in to a server.
const loginWaitTimeout = time.Second

// reconnect runs RECONNECT for each database. PgBouncer aborts the logins in progress, counts them as failed, and then
// rejects the pool's clients until its next attempt. reconnect therefore lets such logins finish first.
func reconnect(ctx context.Context, c pooling.Config, databases []string) error {
	ctx, cancel := context.WithTimeout(ctx, consoleTimeout)
	defer cancel()
	console, err := openConsole(ctx, c)
	if err != nil {
		return err
	}
	defer console.Close(ctx)
	deadline := time.Now().Add(loginWaitTimeout)
	for _, database := range databases {
		if err := awaitLogins(ctx, console, database, deadline); err != nil {
			return err
		}
		_, err := queryRows(ctx, console, "RECONNECT "+pooling.Quote(database))
		if ignoreServerError(err) != nil {
			return err
		}
		if err != nil { // the console does not accept every name, and a client can choose any
			_, err = queryRows(ctx, console, "RECONNECT")
			return err
		}
	}
	return nil
}

// awaitLogins waits until PgBouncer does not log in to a database, or until the deadline. An empty name stands for all.
func awaitLogins(ctx context.Context, console *pgconn.PgConn, database string, deadline time.Time) error {
	isLoggingIn := func(server map[string]string) bool {
		return server["state"] == "new" && (database == "" || server["database"] == database)
	}
	for time.Now().Before(deadline) {
		servers, err := queryRows(ctx, console, "SHOW SERVERS")
		if err != nil || !slices.ContainsFunc(servers, isLoggingIn) {
			return err
		}
		clock.Sleep(ctx, pollInterval)
	}
	return nil
}

// commandAfterLogins runs a command that would abort the logins in progress, after it has waited up to maxWait for
// them. See reconnect. It uses one session for both, so that hardly any login can begin in between.
func commandAfterLogins(ctx context.Context, c pooling.Config, text string, maxWait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, consoleTimeout+maxWait)
	defer cancel()
	console, err := openConsole(ctx, c)
	if err != nil {
		return err
	}
	defer console.Close(ctx)
	if err := awaitLogins(ctx, console, "", time.Now().Add(maxWait)); err != nil {
		return err
	}
	_, err = queryRows(ctx, console, text)
	return err
}

// sessionSetup makes the queries independent of the defaults that they read. It is not sent at the login, which would
// hide those defaults in pg_settings. Settings.connect has the reason for search_path.
const sessionSetup = `SET search_path = pg_catalog; SET statement_timeout = 0;
SET default_transaction_isolation = 'read committed'`

// parametersQuery returns pooling.Defaults.Server, and needs no privileges. It omits the parameters of extensions, which
// a session lists only once it has loaded them.
const parametersQuery = `
SELECT encode(sha256(textsend(version() || pg_is_in_recovery() || array_agg(name || '=' || reset_val ORDER BY name)::text)),
    'hex') AS digest
  FROM pg_settings WHERE context IN ('user', 'superuser') AND name NOT LIKE '%.%'`

// defaultsQuery returns pooling.Defaults.Settings, and needs no privileges. Its row for the server changes whenever the
// result of parametersQuery may have changed in this session. That query takes several times as long.
const defaultsQuery = `
SELECT true AS is_server, '' AS database, '' AS role, pg_conf_load_time()::text || pg_is_in_recovery() AS digest
UNION ALL SELECT false, coalesce(datname::text, ''), coalesce(rolname::text, ''), encode(sha256(textsend(setconfig::text)), 'hex')
  FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase LEFT JOIN pg_roles r ON r.oid = setrole`

// readDefaults returns the defaults of a server, without Logins.
func (f *refresher) readDefaults(ctx context.Context, s Settings, server pooling.Server) (pooling.Defaults, error) {
	ctx, cancel := context.WithTimeout(ctx, consoleTimeout)
	defer cancel()
	if f.session != nil && f.session.server == server {
		if defaults, err := f.session.queryDefaults(ctx); err == nil {
			return defaults, nil
		}
		// The server may have been restarted since the session was last used.
	}
	f.closeSession()
	conn, err := s.logIn(ctx, server, pooling.Pool{Database: pg.Database, Role: state.PoolerRole}, s.Password)
	if err != nil {
		return pooling.Defaults{}, err
	}
	f.session = &serverSession{server: server, conn: conn}
	// These are two transactions, because the isolation level of sessionSetup applies only to the next one.
	for _, statement := range []string{sessionSetup, "PREPARE ram_defaults AS" + defaultsQuery} {
		if _, err := queryRows(ctx, conn, statement); err != nil {
			f.closeSession()
			return pooling.Defaults{}, err
		}
	}
	return f.session.queryDefaults(ctx)
}

func (s *serverSession) queryDefaults(ctx context.Context) (pooling.Defaults, error) {
	rows, err := queryRows(ctx, s.conn, "EXECUTE ram_defaults")
	if err != nil {
		return pooling.Defaults{}, err
	}
	var loaded string
	settings := map[pooling.Pool]string{}
	for _, row := range rows {
		if row["is_server"] == "t" {
			loaded = row["digest"]
		} else {
			settings[pooling.Pool{Database: row["database"], Role: row["role"]}] = row["digest"]
		}
	}
	if loaded != s.loaded {
		rows, err := queryRows(ctx, s.conn, parametersQuery)
		if err != nil {
			return pooling.Defaults{}, err
		}
		s.parameters = rows[0]["digest"] // an aggregate has one row
		s.loaded = loaded
	}
	return pooling.Defaults{Server: s.parameters, Settings: settings}, nil
}

// loginsQuery returns one row for each pool in the JSON array $1, in the same order.
const loginsQuery = `
SELECT CASE WHEN datallowconn AND datconnlimit NOT IN (0, -2) AND rolcanlogin AND rolconnlimit <> 0
    AND has_database_privilege(r.oid, d.oid, 'CONNECT') THEN d.oid || ' ' || r.oid END
  FROM json_array_elements($1) WITH ORDINALITY p (pool, position)
  LEFT JOIN pg_database d ON datname = pool ->> 'database' LEFT JOIN pg_roles r ON rolname = pool ->> 'role'
  ORDER BY position`

// readLogins returns pooling.Defaults.Logins.
func readLogins(ctx context.Context, session *pgconn.PgConn, pools []pooling.Pool) (map[pooling.Pool]string, error) {
	if len(pools) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	list, err := json.Marshal(pools)
	if err != nil {
		return nil, err
	}
	result := session.ExecParams(ctx, loginsQuery, [][]byte{list}, nil, nil, nil).Read()
	logins := map[pooling.Pool]string{}
	for i, row := range result.Rows[:min(len(result.Rows), len(pools))] {
		logins[pools[i]] = string(row[0])
	}
	return logins, result.Err
}

func (f *refresher) closeSession() {
	if f.session != nil {
		_ = f.session.conn.Conn().Close() // skip the Terminate message, which could block on a lost host
		f.session = nil
	}
}

// checkName is the application_name of the sessions that check pools.
const checkName = "ramd pool check"

// logIn connects directly to a server, with the defaults that the server gives a role.
func (s Settings) logIn(ctx context.Context, server pooling.Server, pool pooling.Pool, password string) (*pgconn.PgConn, error) {
	config, err := s.configFor(server)
	if err != nil {
		return nil, err
	}
	return logInWith(ctx, config, pool, password)
}

func logInWith(ctx context.Context, config *pgconn.Config, pool pooling.Pool, password string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, consoleTimeout)
	defer cancel()
	config.Database = pool.Database
	config.User = pool.Role
	config.Password = password
	config.RequireAuth = pg.SCRAM
	config.RuntimeParams = map[string]string{"application_name": checkName}
	return pgconn.ConnectConfig(ctx, config)
}

// Compare logs in to a pool through PgBouncer's Unix socket, and directly to the pool's server. It runs no statement.
// It returns their pooling.Difference, or an error if a login fails.
func (s Settings) Compare(ctx context.Context, server pooling.Server, pool pooling.Pool, password string) (string, error) {
	// The direct login is first, because PgBouncer would keep retrying one that the server rejects.
	direct, err := announced(s.logIn(ctx, server, pool, password))
	if err != nil {
		return "", err
	}
	config, err := socketConfig(s.Config)
	if err != nil {
		return "", err
	}
	pooled, err := announced(logInWith(ctx, config, pool, password))
	if err != nil {
		return "", err
	}
	return pooling.Difference(pool, direct, pooled), nil
}

// announced takes the results of a login. It returns the parameters that the server has announced, by lower-case name,
// and ends the session.
func announced(conn *pgconn.PgConn, err error) (map[string]string, error) {
	if err != nil {
		return nil, err
	}
	hijacked, err := conn.Hijack() // pgconn has no other way to list them
	if err != nil {
		return nil, err
	}
	defer hijacked.Conn.Close()
	parameters := map[string]string{}
	for name, value := range hijacked.ParameterStatuses {
		parameters[strings.ToLower(name)] = value
	}
	hijacked.Frontend.Send(&pgproto3.Terminate{})
	return parameters, hijacked.Frontend.Flush()
}
