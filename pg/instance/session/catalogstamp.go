package session

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// CatalogStamp summarizes the activity that can change the catalogs of one database, including the shared ones. The zero
// value matches no stamp.
type CatalogStamp struct {
	at time.Time
	// snapshot identifies the finished transactions of the whole server. It is empty if they are unknown.
	snapshot string
	// activity identifies the sessions and the row changes of the database. It is empty if they are unknown, or a session
	// is running a transaction.
	activity string
}

// activityLifetime limits the time for which a stamp relies on statistics. They do not count background workers as
// sessions, and such a worker can exempt its changes with SET track_counts.
const activityLifetime = 10 * time.Minute

// Unchanged reports whether everything that was read from the catalogs after the stamp earlier was taken is still valid
// at the time of s. That is the case if no transaction has finished on the server, or if the database has had no session
// that could have written to it.
func (s CatalogStamp) Unchanged(earlier CatalogStamp) bool {
	noTransactionFinished := s.snapshot != "" && s.snapshot == earlier.snapshot
	noActivity := s.activity != "" && s.activity == earlier.activity
	expired := s.at.Sub(earlier.at) >= activityLifetime
	return noTransactionFinished || (noActivity && !expired)
}

// serverStampQuery returns:
//
//  1. The server's run and configuration. The checkpointer also restarts after a crash, which resets the statistics.
//  2. The snapshot. That of a standby does not list the running transactions, so it is exact only if there are none.
//  3. The names of the roles, if the statistics are reliable. A standby does not count replayed changes, and versions
//     before 15 send statistics asynchronously.
const serverStampQuery = `
SELECT concat(pg_postmaster_start_time(), pg_conf_load_time(), pg_is_in_recovery(),
    (SELECT max(backend_start) FROM pg_stat_activity WHERE backend_type = 'checkpointer')),
  CASE WHEN NOT pg_is_in_recovery() OR pg_snapshot_xmin(s) = pg_snapshot_xmax(s) THEN s::text ELSE '' END,
  CASE WHEN pg_is_in_recovery() OR current_setting('server_version_num')::int < 150000
      OR NOT current_setting('track_counts')::bool
      OR EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text LIKE '%track_counts=%') THEN ''
    ELSE (SELECT sha256(textsend(string_agg(oid || ' ' || rolname, ',' ORDER BY oid)))::text FROM pg_authid) END
FROM pg_current_snapshot() s`

// sessionStampQuery describes the sessions of each database, or returns NULL if one of them may be writing.
const sessionStampQuery = `
SELECT datname, CASE WHEN bool_and(backend_type = 'client backend' AND state IS NOT DISTINCT FROM 'idle')
  THEN string_agg(concat(pid, ' ', state_change), ',' ORDER BY pid) END
FROM pg_stat_activity WHERE datname IS NOT NULL AND pid <> pg_backend_pid()
  AND backend_type IS DISTINCT FROM 'autovacuum worker' GROUP BY 1`

// databaseStampQuery describes each database's rows in the shared catalogs, which other databases can change, and counts
// the changes to its own tables and catalogs. It also counts its sessions, whose changes SET track_counts would hide.
const databaseStampQuery = `
SELECT datname, concat_ws(' ', d.oid, d.xmin, settings, pg_stat_get_db_stat_reset_time(d.oid),
  pg_stat_get_db_tuples_inserted(d.oid), pg_stat_get_db_tuples_updated(d.oid), pg_stat_get_db_tuples_deleted(d.oid)),
  pg_stat_get_db_sessions(d.oid)
FROM pg_database d LEFT JOIN (SELECT setdatabase, string_agg(setrole || ':' || xmin, ',' ORDER BY setrole) AS settings
  FROM pg_db_role_setting GROUP BY 1) s ON setdatabase = d.oid`

// ReadCatalogStamps returns the stamps of all databases by name. conn is a superuser session outside a transaction, in
// which the caller changes nothing. It returns an error if a query fails.
//
// A session reports its statistics before it disappears from pg_stat_activity, so the sessions are read first. Each
// change then shows in a session that still exists, or in the counters. See pgstat_shutdown_hook in PostgreSQL's
// pgstat.c.
func ReadCatalogStamps(ctx context.Context, conn *pgx.Conn) (map[string]CatalogStamp, error) {
	stamps, err := queryCatalogStamps(ctx, conn)
	if err != nil {
		return nil, fmt.Errorf("read the activity of the databases: %w", err)
	}
	return stamps, nil
}

func queryCatalogStamps(ctx context.Context, conn *pgx.Conn) (map[string]CatalogStamp, error) {
	var run, snapshot, roles, name string
	var text *string
	var logins int64
	// ramd's own sessions are subtracted from the count, so that they do not change a stamp.
	own := ownLogins(conn)
	at := time.Now()
	sessions := map[string]*string{} // by database; nil if one of its sessions may be writing
	stamps := map[string]CatalogStamp{}
	if err := conn.QueryRow(ctx, serverStampQuery).Scan(&run, &snapshot, &roles); err != nil {
		return nil, err
	}
	statisticsReliable := roles != "" // see serverStampQuery
	rows, _ := conn.Query(ctx, sessionStampQuery)
	_, err := pgx.ForEachRow(rows, []any{&name, &text}, func() error {
		sessions[name] = text
		return nil
	})
	if err != nil {
		return nil, err
	}
	query := databaseStampQuery
	if !statisticsReliable {
		query = "SELECT datname, '', 0::int8 FROM pg_database"
	}
	rows, _ = conn.Query(ctx, query)
	_, err = pgx.ForEachRow(rows, []any{&name, &text, &logins}, func() error {
		stamp := CatalogStamp{at: at}
		if snapshot != "" {
			stamp.snapshot = run + " " + snapshot
		}
		idle, inUse := sessions[name]
		mayBeWriting := inUse && idle == nil
		if statisticsReliable && !mayBeWriting {
			stamp.activity = fmt.Sprint(run, roles, *text, " ", logins-own[name], " ", *cmp.Or(idle, new("")))
		}
		stamps[name] = stamp
		return nil
	})
	return stamps, err
}
