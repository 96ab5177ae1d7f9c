package instance

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// These queries read only shared memory, small shared catalogs and one directory, and assign no transaction ID.
const (
	// Databases that accept no connections are included. A database left invalid by an interrupted DROP DATABASE
	// (datconnlimit -2) is not: it is never vacuumed, and PostgreSQL disregards its age.
	agesQuery = `
WITH valid AS (SELECT datname, datfrozenxid, datminmxid FROM pg_database WHERE datconnlimit <> -2)
SELECT x.datname, x.age, current_setting('autovacuum_freeze_max_age')::bigint,
  m.datname, m.age, current_setting('autovacuum_multixact_freeze_max_age')::bigint
FROM (SELECT datname, age(datfrozenxid) FROM valid ORDER BY 2 DESC, 1 LIMIT 1) x,
  (SELECT datname, mxid_age(datminmxid) AS age FROM valid ORDER BY 2 DESC, 1 LIMIT 1) m`

	// A full file has 32 pages. Counting the files is much cheaper than reading their sizes.
	membersQuery = `
SELECT count(*) * 32 * current_setting('block_size')::bigint FROM pg_ls_dir('pg_multixact/members')
WHERE NOT pg_is_in_recovery() AND current_setting('server_version_num')::int < 190000`

	checksumsQuery = `
SELECT coalesce(sum(checksum_failures), 0)::bigint, coalesce((array_agg(datname ORDER BY checksum_failures DESC))[1], '')
FROM pg_stat_database WHERE checksum_failures > 0`

	loadQuery = `
SELECT clock_timestamp(), (SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'),
  current_setting('max_connections')::int, (SELECT sum(pg_stat_get_db_xact_commit(oid))::bigint FROM pg_database)`

	// The archiver appears in pg_stat_activity from PostgreSQL 14 on.
	processesQuery = `
SELECT pid, backend_type FROM pg_stat_activity
WHERE backend_type IN ('archiver', 'autovacuum launcher', 'background writer', 'checkpointer', 'walreceiver', 'walsender',
  'walsummarizer', 'walwriter')
ORDER BY pid`

	waitingQuery = `
SELECT coalesce(array_agg(backend_xid::text), '{}') FROM pg_stat_activity
WHERE wait_event = 'SyncRep' AND backend_xid IS NOT NULL`

	// $1 and $2 are lowercase setting names, and $3 are role names. Custom settings often hold secrets, so the query
	// returns them only if $1, $2 or $3 selects them. Values are truncated, because any user could otherwise make the
	// node's report too large by storing a long value for their own role.
	roleSettingsQuery = `
SELECT coalesce(rolname, ''), coalesce(datname, ''),
  CASE WHEN rolname IS NULL THEN coalesce('ALTER DATABASE ' || quote_ident(datname), 'ALTER ROLE ALL')
       ELSE 'ALTER ROLE ' || quote_ident(rolname) || coalesce(' IN DATABASE ' || quote_ident(datname), '') END AS scope,
  name, substr(entry, length(name) + 2, 1000), false
FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole LEFT JOIN pg_database d ON d.oid = setdatabase,
  unnest(setconfig) entry, split_part(entry, '=', 1) name
WHERE lower(name) = ANY($1::text[] || $2::text[]) OR rolname = ANY($3::name[])
  OR setrole = 0 AND setdatabase = 0 AND strpos(name, '.') = 0
ORDER BY (setrole = 0 AND setdatabase = 0 OR rolname = ANY($3::name[])) IS TRUE DESC,
  array_position($1::text[], lower(name)), scope, name
LIMIT 50`

	// The workers of a subscription ignore the server's synchronous_commit, and use off by default.
	subscriptionsQuery = `
SELECT '', datname, 'ALTER SUBSCRIPTION ' || quote_ident(subname), 'synchronous_commit', subsynccommit, true
FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE lower(subsynccommit) NOT IN ('on', 'true', 'remote_apply') ORDER BY 2, 3 LIMIT 10`

	// Only a primary runs apply workers. A parallel apply worker is younger than its leader.
	applyWorkersQuery = `
SELECT format('%I in database %I', s.subname, datname), coalesce((SELECT pid FROM pg_stat_subscription w
  JOIN pg_stat_activity USING (pid) WHERE w.subid = s.oid AND relid IS NULL ORDER BY backend_start LIMIT 1), 0)
FROM pg_subscription s JOIN pg_database d ON d.oid = subdbid
WHERE subenabled AND NOT pg_is_in_recovery() ORDER BY 1`

	// The snapshot of a lazy VACUUM does not hold back the horizon. The xmin of a session may merely reflect an old
	// transaction of another session, so at equal ages the holder of the transaction ID ranks first. Likewise, feedback
	// may reflect a holder on this server. A standby holds back nothing unless it sends feedback.
	horizonQuery = `
SELECT kind, name, coalesce(database, ''), age(xid), xid::text FROM (
  SELECT 'prepared_transaction' AS kind, gid AS name, database::text, transaction AS xid, 0 AS rank FROM pg_prepared_xacts
  UNION ALL SELECT CASE WHEN feedback THEN 'slot_feedback' ELSE 'slot' END, slot_name::text, database::text,
    unnest(ARRAY[xmin, catalog_xmin]), CASE WHEN feedback THEN 3 ELSE 1 END
  FROM pg_replication_slots, LATERAL (SELECT slot_type = 'physical' AND slot_name <> '` + pg.ConflictSlot + `') f (feedback)
  UNION ALL SELECT CASE backend_type WHEN 'walsender' THEN 'feedback' ELSE 'session' END,
    CASE backend_type WHEN 'walsender' THEN application_name ELSE pid::text END, datname::text,
    unnest(ARRAY[backend_xid, backend_xmin]), unnest(ARRAY[0, CASE backend_type WHEN 'walsender' THEN 3 ELSE 2 END])
  FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
) holders WHERE age(xid) >= $1 AND (NOT pg_is_in_recovery() OR current_setting('hot_standby_feedback')::boolean)
ORDER BY 4 DESC, rank, name LIMIT 1`
)

// RoleSettingFilter selects the entries of pg_db_role_setting for Diagnose. The built-in settings of ALTER ROLE ALL are
// always selected.
type RoleSettingFilter struct {
	// Important and Other are lower-case names of settings. If the result must be truncated, the entries for Important
	// take precedence, in the order of that list.
	Important, Other []string
	// Roles lists the roles for which all settings are selected.
	Roles []string
}

// Diagnose runs the health checks that require SQL, in the cached session. It does not set WriteError, LoggedFault or
// Error. CommitWait is measured across calls, which must not be concurrent; it is positive while any commit is waiting.
// Diagnose returns an error if it cannot connect or a query fails.
func (mon *Monitor) Diagnose(ctx context.Context, filter RoleSettingFilter) (pg.Diagnostics, error) {
	var d pg.Diagnostics
	var waiting []string
	batch := &pgx.Batch{}
	batch.Queue(agesQuery).QueryRow(func(row pgx.Row) error {
		return row.Scan(&d.XID.Database, &d.XID.Age, &d.XID.FreezeMaxAge,
			&d.MultiXact.Database, &d.MultiXact.Age, &d.MultiXact.FreezeMaxAge)
	})
	batch.Queue(membersQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&d.MultiXactMembers) })
	batch.Queue(loadQuery).QueryRow(func(row pgx.Row) error {
		return row.Scan(&d.Load.At, &d.Load.Connections, &d.Load.MaxConnections, &d.Load.Commits)
	})
	batch.Queue(checksumsQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&d.ChecksumFailures, &d.ChecksumDatabase) })
	batch.Queue(waitingQuery).QueryRow(func(row pgx.Row) error { return row.Scan(&waiting) })
	batch.Queue(processesQuery).Query(func(rows pgx.Rows) error {
		all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[pg.ServerProcess])
		for _, p := range all {
			// In /proc/PID/stat, T is the state of a process that a signal has stopped.
			if stat, err := processStat(p.PID); err == nil && stat.State == "T" {
				d.Stopped = append(d.Stopped, p)
			}
		}
		return err
	})
	addSettings := func(rows pgx.Rows) error {
		found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[pg.RoleSetting])
		d.RoleSettings = append(d.RoleSettings, found...)
		return err
	}
	batch.Queue(roleSettingsQuery, filter.Important, filter.Other, filter.Roles).Query(addSettings)
	batch.Queue(subscriptionsQuery).Query(addSettings)
	batch.Queue(applyWorkersQuery).Query(func(rows pgx.Rows) error {
		workers, err := pgx.CollectRows(rows, pgx.RowToStructByPos[applyWorker])
		for _, name := range mon.applyWorkers.update(workers, time.Now()) {
			d.FailingSubscriptions = append(d.FailingSubscriptions, name+" has an apply worker that keeps failing")
		}
		return err
	})
	err := mon.sessions.withCachedSession(ctx, func(conn *pgx.Conn) (err error) {
		if err = conn.SendBatch(ctx, batch).Close(); err != nil {
			return err
		}
		d.Horizon, err = mon.horizon(ctx, conn, pg.MinHorizonAge)
		if err != nil {
			return err
		}
		stalled, err := mon.stalledSubscriptions(ctx, conn)
		failing := append(d.FailingSubscriptions, stalled...)
		d.FailingSubscriptions = failing[:min(len(failing), maxFailingSubscriptions)]
		return err
	})
	if err != nil {
		return pg.Diagnostics{}, fmt.Errorf("check the state of PostgreSQL: %w", err)
	}
	d.CommitWait = mon.waitingCommits.update(waiting, time.Now())
	return d, nil
}

// horizon returns the holder of the oldest transaction ID, or nil if that ID is younger than minAge. HeldFor is
// measured from the first of the calls that returned the same ID.
func (mon *Monitor) horizon(ctx context.Context, conn *pgx.Conn, minAge int64) (*pg.Horizon, error) {
	var h pg.Horizon
	var xid string
	switch err := conn.QueryRow(ctx, horizonQuery, minAge).Scan(&h.Kind, &h.Name, &h.Database, &h.Age, &xid); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, err
	}
	if xid != mon.horizonXID {
		mon.horizonXID, mon.horizonSince = xid, time.Now()
	}
	h.HeldFor = time.Since(mon.horizonSince)
	return &h, nil
}

// applyWorker is the process of a subscription. PID is zero if it has none.
type applyWorker struct {
	Subscription string
	PID          int
}

// failingAfter is how long an apply worker must keep failing before that is reported. PostgreSQL restarts it every 5 s.
const failingAfter = 30 * time.Second

// applyWorkers holds, by subscription, the latest worker and the last time at which a worker had outlived a check.
// PostgreSQL counts the errors of subscriptions only from version 15 on, and not all of them.
type applyWorkers map[string]struct {
	pid    int
	worked time.Time
}

// update records the current workers, and returns the subscriptions whose worker keeps failing.
func (w *applyWorkers) update(workers []applyWorker, now time.Time) (failing []string) {
	next := make(applyWorkers, len(workers))
	for _, worker := range workers {
		last, known := (*w)[worker.Subscription]
		// A worker that fails is restarted with another process ID.
		survived := worker.PID != 0 && worker.PID == last.pid
		if !known || survived {
			last.worked = now
		}
		last.pid = worker.PID
		next[worker.Subscription] = last
		if now.Sub(last.worked) >= failingAfter {
			failing = append(failing, worker.Subscription)
		}
	}
	*w = next
	return failing
}

// waitingCommits maps a transaction ID to the time at which its commit was first seen waiting for standbys. PostgreSQL
// does not record when a wait began.
type waitingCommits map[string]time.Time

// update replaces the set of waiting transactions, and returns the longest wait.
func (w *waitingCommits) update(xids []string, now time.Time) (longest time.Duration) {
	next := make(waitingCommits, len(xids))
	for _, xid := range xids {
		since, known := (*w)[xid]
		if !known {
			since = now
		}
		// The minimum of 1 ns distinguishes a wait that has just been found from none.
		next[xid], longest = since, max(longest, now.Sub(since), 1)
	}
	*w = next
	return longest
}

// ResetRoleSetting removes a setting that Diagnose has returned. It succeeds if the setting no longer exists, and
// returns an error if the connection or the statement fails.
func (mon *Monitor) ResetRoleSetting(ctx context.Context, s pg.RoleSetting) error {
	return mon.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, s.Scope+" RESET "+pgx.Identifier{s.Name}.Sanitize()); err != nil {
			return fmt.Errorf("%s RESET %s: %w", s.Scope, s.Name, err)
		}
		mon.logger.Warn().Str("scope", s.Scope).Str("setting", s.Name).Msg("reset a role setting that conflicts with the spec")
		return nil
	})
}

// NewLoggedFault returns the kind of the latest I/O or corruption error that the server has logged since the previous
// call, or an empty string. The first call only finds the end of the logs. Calls must not be concurrent.
func (mon *Monitor) NewLoggedFault() string {
	var files []*os.File
	if f, err := os.Open(mon.LogFile()); err == nil {
		files = append(files, f)
	}
	if path := mon.collectorLog(); path != "" {
		if f, err := mon.dir.User.OpenRegular(path); err == nil {
			files = append(files, f)
		}
	}
	fault := mon.logTail.Scan(files)
	for _, f := range files {
		f.Close()
	}
	return fault
}

// collectorLog returns the current file of the logging collector, or an empty string if there is none.
func (in *installation) collectorLog() string {
	// This file has lines such as "stderr log/postgresql.log". Every destination receives every message, so the first is
	// sufficient.
	list, _, _ := in.dir.User.ReadFile(filepath.Join(in.cfg.DataDir, "current_logfiles"))
	first, _, _ := strings.Cut(string(list), "\n")
	_, path, _ := strings.Cut(first, " ")
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(in.cfg.DataDir, path)
}

// maxCollectorLogs limits the result of CollectorLogs.
const maxCollectorLogs = 3

// CollectorLogs returns the paths of the latest files of the logging collector, oldest first, or nil if there are none.
// PostgreSQL's user controls them, so they must be opened with its privileges. It may be called at any time.
func (mon *Monitor) CollectorLogs() []string {
	current := mon.collectorLog()
	if current == "" {
		return nil
	}
	dir := filepath.Dir(current)
	if !strings.HasPrefix(dir, mon.cfg.DataDir+"/") {
		return []string{current} // other servers may log to the same directory
	}
	modified := map[string]time.Time{}
	entries, _ := mon.dir.User.ReadDir(dir) // the caller gets the error when it opens the current file
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		// Another extension indicates another log format, or a file that is not a log.
		if path == current || filepath.Ext(path) != filepath.Ext(current) {
			continue
		}
		if info, err := mon.dir.User.Lstat(path); err == nil && info.Mode().IsRegular() {
			modified[path] = info.ModTime()
		}
	}
	paths := slices.SortedFunc(maps.Keys(modified), func(a, b string) int { return modified[a].Compare(modified[b]) })
	paths = append(paths, current)
	return paths[max(0, len(paths)-maxCollectorLogs):]
}

// currentLog returns the file to which the server logs, and the user as which it is read. The zero User is ramd's own,
// which owns the file that receives the postmaster's output.
func (mon *Monitor) currentLog() (sysuser.User, string) {
	if path := mon.collectorLog(); path != "" {
		return mon.dir.User, path
	}
	return sysuser.User{}, mon.LogFile()
}

// LogEnd returns the size of the server's current log, in bytes, or zero if it cannot be read.
func (mon *Monitor) LogEnd() int64 { return serverlog.Size(mon.currentLog()) }

// ReceiverError returns the latest error that a WAL receiver has logged after since, a result of LogEnd. It returns an
// empty string if there is none near the end of the log.
func (mon *Monitor) ReceiverError(since int64) string {
	as, path := mon.currentLog()
	if serverlog.Size(as, path) < since { // the log was rotated
		since = 0
	}
	return serverlog.ReceiverError(serverlog.Read(as, path, since))
}

// diagnosis is the state that Diagnose and NewLoggedFault keep between calls.
type diagnosis struct {
	waitingCommits waitingCommits
	applyWorkers   applyWorkers
	logTail        serverlog.Tail
	// resolvedCopyErrors holds, by OID, the number of failed table copies when a subscription last had all its tables.
	resolvedCopyErrors map[uint32]int64
	// horizonXID is the transaction ID of the latest pg.Horizon, which was first seen at horizonSince.
	horizonXID   string
	horizonSince time.Time
}
