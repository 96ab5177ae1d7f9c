package instance

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// Statistic is one row of PostgreSQL's statistics.
type Statistic struct {
	// View is the name of the source view, such as pg_stat_database.
	View string
	// Database is empty for server-wide statistics. Kind distinguishes the rows of one database: it is the state for
	// pg_stat_activity, and the mode for pg_locks.
	Database, Kind string
	// Values maps column names to values. Non-numeric columns are omitted.
	Values map[string]float64
}

// statisticsQuery reads the statistics that common dashboards display. Rows are returned as JSON because the columns
// differ between versions. The query accesses no user tables or files, so it takes a few milliseconds regardless of
// database size.
const statisticsQuery = `
SELECT 'pg_stat_database', datname::text, '', to_jsonb(d) FROM pg_stat_database d WHERE datname IS NOT NULL
UNION ALL SELECT 'pg_stat_bgwriter', '', '', to_jsonb(b) FROM pg_stat_bgwriter b
UNION ALL SELECT 'pg_stat_activity', datname::text, state,
  jsonb_build_object('count', count(*), 'max_tx_duration', coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)), 0))
  FROM pg_stat_activity WHERE datname IS NOT NULL AND state IS NOT NULL AND pid <> pg_backend_pid() GROUP BY datname, state
UNION ALL SELECT 'pg_locks', datname::text, mode, jsonb_build_object('count', count(*))
  FROM pg_locks l JOIN pg_database d ON d.oid = l.database WHERE pid <> pg_backend_pid() GROUP BY datname, mode
UNION ALL SELECT 'pg_database_wraparound', datname::text, '',
  jsonb_build_object('age_datfrozenxid', age(datfrozenxid), 'age_datminmxid', mxid_age(datminmxid))
    FROM pg_database WHERE datallowconn AND datconnlimit <> -2
UNION ALL SELECT 'pg_settings', '', '', jsonb_object_agg(name, current_setting(name)::float8)
  FROM unnest('{max_connections,superuser_reserved_connections,max_worker_processes,` +
	`max_parallel_workers,max_wal_senders,max_locks_per_transaction,random_page_cost,seq_page_cost}'::text[]) name
UNION ALL SELECT 'pg_settings', '', '', jsonb_object_agg(name || '_bytes', pg_size_bytes(current_setting(name)))
  FROM unnest('{shared_buffers,effective_cache_size,work_mem,maintenance_work_mem,max_wal_size}'::text[]) name`

// PostgreSQL 17 moved the checkpoint statistics from pg_stat_bgwriter to pg_stat_checkpointer. Dashboards and alerts
// may use either, so both sets of names are reported for every version.
const (
	checkpointsQuery = `
UNION ALL SELECT 'pg_stat_checkpointer', '', '', to_jsonb(c) FROM pg_stat_checkpointer c
UNION ALL SELECT 'pg_stat_bgwriter', '', '', jsonb_build_object('checkpoints_timed', num_timed, 'checkpoints_req', num_requested,
  'checkpoint_write_time', write_time, 'checkpoint_sync_time', sync_time, 'buffers_checkpoint', buffers_written) FROM pg_stat_checkpointer`

	checkpointsQueryBefore17 = `
UNION ALL SELECT 'pg_stat_checkpointer', '', '', jsonb_build_object('num_timed', checkpoints_timed, 'num_requested', checkpoints_req,
  'write_time', checkpoint_write_time, 'sync_time', checkpoint_sync_time, 'buffers_written', buffers_checkpoint) FROM pg_stat_bgwriter`
)

const (
	// statisticsTimeout is the statement timeout of the statistics query.
	statisticsTimeout = 500 * time.Millisecond
	// statisticsCacheTTL is how long a result is cached.
	statisticsCacheTTL = time.Second
	// statisticsIdleTimeout is how long the session stays open after the last query.
	statisticsIdleTimeout = time.Minute
)

// statistics reads the statistics in a dedicated session, so that probes are never delayed. The session stays open
// because a login costs more than the query.
type statistics struct {
	mu   sync.Mutex // guards the fields below; held during a query, so that there is only one session
	conn *pgx.Conn
	idle *time.Timer // closes conn
	at   time.Time
	rows []Statistic
}

// Statistics returns PostgreSQL's statistics. Results are cached for one second and shared between callers, which must
// not modify them. It returns an error if it cannot connect, or if the query fails or times out.
func (mon *Monitor) Statistics(ctx context.Context) ([]Statistic, error) {
	s := &mon.statistics
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.at) < statisticsCacheTTL {
		return s.rows, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*statisticsTimeout)
	defer cancel()
	query := statisticsQuery + checkpointsQuery
	if mon.cfg.Major < 17 {
		query = statisticsQuery + checkpointsQueryBefore17
	}
	rows, err := s.read(ctx, query)
	if s.conn == nil || s.conn.IsClosed() { // on first use, and after a server restart
		s.conn, err = mon.sessions.login().Connect(ctx)
		if err != nil {
			return nil, err
		}
		if _, err = s.conn.Exec(ctx, "SET statement_timeout = '"+statisticsTimeout.String()+"'"); err == nil {
			rows, err = s.read(ctx, query)
		}
	}
	// The rows of a session that must not stay open, such as one in template1, are returned but not cached.
	if err != nil || !mon.sessions.loginCache.IsReusable(s.conn) {
		s.drop()
		return rows, err
	}
	s.at, s.rows = time.Now(), rows
	if s.idle == nil {
		s.idle = time.AfterFunc(statisticsIdleTimeout, s.close)
	}
	s.idle.Reset(statisticsIdleTimeout)
	return rows, nil
}

var errNoSession = errors.New("there is no session yet")

// read reads the statistics in the open session. The caller must hold mu.
func (s *statistics) read(ctx context.Context, query string) ([]Statistic, error) {
	if s.conn == nil {
		return nil, errNoSession
	}
	rows, _ := s.conn.Query(ctx, query)
	return pgx.CollectRows(rows, scanStatistic)
}

// drop closes the session. The caller must hold mu.
func (s *statistics) drop() {
	if s.conn != nil {
		session.Close(s.conn)
		s.conn = nil
	}
}

func (s *statistics) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop()
}

func scanStatistic(row pgx.CollectableRow) (Statistic, error) {
	s := Statistic{Values: map[string]float64{}}
	var columns map[string]any
	err := row.Scan(&s.View, &s.Database, &s.Kind, &columns)
	for name, value := range columns {
		if number, ok := value.(float64); ok {
			s.Values[name] = number
		}
	}
	return s, err
}

// BlocksRead returns the number of blocks that the server has read into shared buffers since its statistics were reset,
// or an error if the server is unavailable. It opens no new session.
func (mon *Monitor) BlocksRead(ctx context.Context) (blocks int64, err error) {
	err = mon.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT sum(blks_read)::int8 FROM pg_stat_database").Scan(&blocks)
	})
	return blocks, err
}
