package recount

import "fmt"

// promotionQuery returns the time at which the current timeline began. A former primary that was shut down cleanly
// keeps its counters while it is a standby, so it is not enough that a table has been analyzed at some time.
const promotionQuery = `
SELECT coalesce(modification, 'epoch')
FROM pg_stat_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', true)`

// settingsQuery permits ten reads, or five writes, for each delay of $1. The lock timeout is shorter than the default
// deadlock_timeout, after which a waiting session cancels autovacuum. The connection check, in PostgreSQL 14 and later,
// ends a command if ramd is killed.
const settingsQuery = `
SELECT set_config(name, value, false) FROM pg_settings JOIN (VALUES
  ('application_name', 'ramd-recount'), ('vacuum_cost_delay', $1), ('vacuum_cost_limit', '100'),
  ('vacuum_cost_page_hit', '1'), ('vacuum_cost_page_miss', '10'), ('vacuum_cost_page_dirty', '20'),
  ('lock_timeout', '100ms'), ('client_connection_check_interval', '1s')) wanted (name, value) USING (name)`

// conflictQuery reports whether a session waits for the backend $1, or for all sessions to leave the database $2. The
// commands that drop, rename, move or copy a database hold a lock on it while they wait.
const conflictQuery = `
SELECT EXISTS (SELECT FROM pg_locks WHERE CASE WHEN granted
  THEN classid = 'pg_database'::regclass AND locktype = 'object' AND mode IN ('ShareLock', 'AccessExclusiveLock')
    AND objid = (SELECT oid FROM pg_database WHERE datname = $2)
  ELSE $1 = ANY (pg_blocking_pids(pid)) END)`

// command is a maintenance command with the tables that need it.
type command struct {
	sql       string
	costDelay string
	// pending is a condition on the row c of pg_class. $1 is the result of promotionQuery.
	pending string
	// worthwhile is a further condition. It is evaluated for one table at a time, so it may lock the table.
	worthwhile string
}

// analyze updates the planner's statistics, and estimates the dead rows. Autovacuum removes them if there are enough.
// Its reads are scattered, so it is limited to 500 a second. A table whose counters suffice is left to autovacuum.
//
// Autovacuum never analyzes a table with few rows, so one without statistics must evidently have passed the threshold.
// TOAST keeps rows below 2 kB. Counting them would evaluate the owner's index expressions as a superuser.
var analyze = command{
	sql: "ANALYZE", costDelay: "20ms",
	pending: `c.relkind IN ('r', 'm') AND c.oid <> 'pg_statistic'::regclass
  AND greatest(pg_stat_get_last_analyze_time(c.oid), pg_stat_get_last_autoanalyze_time(c.oid), '-infinity') < $1
  AND pg_stat_get_mod_since_analyze(c.oid) <= ` + analyzeThreshold,
	worthwhile: `EXISTS (SELECT FROM pg_statistic WHERE starelid = c.oid)
  OR greatest(c.reltuples, pg_relation_size($2::oid) / 2048 - pg_stat_get_dead_tuples(c.oid)) > ` + analyzeThreshold,
}

// analyzeThreshold is the number of changed rows above which autovacuum analyzes the table c.
//
// See https://www.postgresql.org/docs/current/routine-vacuuming.html#AUTOVACUUM.
var analyzeThreshold = parameter("autovacuum_analyze_threshold") + " + " +
	parameter("autovacuum_analyze_scale_factor") + " * greatest(c.reltuples, 0)"

// vacuum covers the cases for which ANALYZE restores no counter: the tables that cannot be analyzed, and those that
// only receive inserts. The inserts since the last VACUUM are estimated from the pages that are not all-visible. A
// table whose counters suffice is left to autovacuum, which is faster. Truncation would need an exclusive lock.
var vacuum = command{
	sql: "VACUUM (TRUNCATE false, PARALLEL 0)", costDelay: "5ms", worthwhile: "true",
	pending: fmt.Sprintf(`c.relkind IN ('r', 'm', 't')
  AND greatest(pg_stat_get_last_vacuum_time(c.oid), pg_stat_get_last_autovacuum_time(c.oid), '-infinity') < $1
  AND pg_stat_get_dead_tuples(c.oid) <= %[1]s + %[2]s * c.reltuples
  AND (c.relkind = 't' OR c.oid = 'pg_statistic'::regclass
    OR %[3]s >= 0 AND pg_stat_get_tuples_updated(c.oid) + pg_stat_get_tuples_deleted(c.oid) = 0
      AND %[3]s + %[4]s * c.reltuples BETWEEN pg_stat_get_ins_since_vacuum(c.oid)
        AND c.reltuples * (c.relpages - c.relallvisible) / greatest(c.relpages, 1))`,
		parameter("autovacuum_vacuum_threshold"), parameter("autovacuum_vacuum_scale_factor"),
		parameter("autovacuum_vacuum_insert_threshold"), parameter("autovacuum_vacuum_insert_scale_factor")),
}

// parameter returns an expression for the value that a numeric parameter of autovacuum has for the table c.
func parameter(name string) string {
	return fmt.Sprintf("coalesce(%s, current_setting('%s'))::float8", option(name), name)
}

// option returns an expression for a storage parameter of the table c. A TOAST table without any has those of its owner.
func option(name string) string {
	return "(SELECT option_value FROM pg_options_to_table(coalesce(c.reloptions, owner.reloptions)) " +
		"WHERE option_name = '" + name + "')"
}

// from returns the FROM and WHERE clauses for the pending tables. Every database has dozens of catalogs, which are
// worth the WAL only if they are large.
func (c command) from() string {
	return `
FROM pg_class c
LEFT JOIN pg_depend d ON c.relkind = 't' AND d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'i'
LEFT JOIN pg_class owner ON owner.oid = d.refobjid
WHERE current_setting('autovacuum')::bool AND current_setting('track_counts')::bool
  AND coalesce(` + option("autovacuum_enabled") + `::bool, true)
  AND c.relpersistence = 'p' AND (c.oid >= 16384 OR c.relpages >= 1000) AND ` + c.pending
}

// listQuery returns a query for the pending tables. The small ones come first, because they take the least time.
func (c command) listQuery() string {
	return "SELECT c.oid" + c.from() + " ORDER BY c.relpages, c.oid"
}

// recheckQuery returns a query for the quoted name of the table $2, if it is still pending. An empty table is omitted:
// once it has been processed, the planner no longer assumes that it is about to be filled.
func (c command) recheckQuery() string {
	return "SELECT c.oid::regclass::text" + c.from() + " AND c.oid = $2::oid AND pg_relation_size($2::oid) > 0" +
		" AND (" + c.worthwhile + ")"
}
