package extract

import (
	"context"
	"fmt"
	"slices"
)

// dropCron drops pg_cron, which can exist in only one database of a cluster. Its tables become ordinary tables.
const dropCron = `
DELETE FROM pg_depend d USING pg_extension e
WHERE (d.refclassid, d.refobjid, d.deptype) = (e.tableoid, e.oid, 'e') AND e.extname = 'pg_cron'
  AND d.classid IN ('pg_class'::regclass, 'pg_namespace'::regclass, 'pg_type'::regclass);
DROP EXTENSION pg_cron CASCADE`

// unscheduleTimescaleJobs keeps the policies of TimescaleDB from deleting or changing the recovered rows. The schema of
// the table of jobs depends on the version.
const unscheduleTimescaleJobs = `DO $$ BEGIN
  EXECUTE format('UPDATE %s SET scheduled = false',
    coalesce(to_regclass('_timescaledb_catalog.bgw_job'), to_regclass('_timescaledb_config.bgw_job')));
END $$`

// unpopulateQuery marks the materialized views that may read from other servers as unpopulated, so that pg_restore does
// not refresh them, and lists them. They are those that depend on a foreign table or, if there is a foreign-data
// wrapper such as dblink's, on a user-defined function that is not immutable.
const unpopulateQuery = `
WITH RECURSIVE uses(reader, class, object) AS (
    SELECT r.ev_class, d.refclassid, d.refobjid FROM pg_rewrite r JOIN pg_depend d ON (d.classid, d.objid) = (r.tableoid, r.oid)
  UNION ALL
    SELECT inhparent, 'pg_class'::regclass, inhrelid FROM pg_inherits
), remote(class, object) AS (
    SELECT tableoid, oid FROM pg_class WHERE relkind = 'f'
  UNION
    SELECT tableoid, oid FROM pg_proc WHERE oid >= 16384 AND provolatile <> 'i' AND EXISTS (SELECT FROM pg_foreign_data_wrapper)
  UNION
    SELECT 'pg_class'::regclass, reader FROM uses JOIN remote USING (class, object))
UPDATE pg_class SET relispopulated = false WHERE relkind = 'm' AND relispopulated AND (tableoid, oid) IN (TABLE remote)
RETURNING oid::regclass::text`

// prepareCopy changes the recovered database so that its dump can be restored beside the original, and the copy then
// keeps the data of the recovery target.
func (e *extraction) prepareCopy(ctx context.Context) (err error) {
	e.extensions, err = e.list(ctx, "SELECT extname::text FROM pg_extension")
	if err != nil {
		return err
	}
	for _, change := range []struct{ extension, statement, warning string }{
		{"pg_cron", dropCron, "the copy lacks pg_cron, which can exist in only one database, and the objects that depend " +
			"on its functions; its tables are ordinary tables, and their jobs do not run"},
		{"timescaledb", unscheduleTimescaleJobs, "the jobs of TimescaleDB are not scheduled in the copy; see alter_job"},
	} {
		if !slices.Contains(e.extensions, change.extension) {
			continue
		}
		if _, err := e.source.Exec(ctx, change.statement); err != nil {
			return fmt.Errorf("prepare extension %s on the recovered server: %w", change.extension, err)
		}
		e.result.Warnings = append(e.result.Warnings, change.warning)
	}
	views, err := e.list(ctx, unpopulateQuery)
	e.warn("materialized views that may read from other servers are not populated; refresh them, or extract their rows "+
		"with --table", views)
	return err
}

// setRestoring returns the statement that gives the staging database the setting which TimescaleDB requires during
// pg_restore, or that removes it with the value DEFAULT. See the description of timescaledb_pre_restore in its manual.
func (e *extraction) setRestoring(value string) string {
	if !slices.Contains(e.extensions, "timescaledb") {
		return ""
	}
	return "ALTER DATABASE " + quote(e.Destination.Staging) + " SET timescaledb.restoring = " + value
}
