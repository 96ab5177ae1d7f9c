package logical

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// copier holds the state of one call of Copy.
type copier struct {
	*Migration
	target Target
	jobs   int
	origin *database
	// admin is a session in another database of the cluster. It ends if the server crashes, which loses the asynchronous
	// commits of the copy.
	admin *database
	// staging is nil before the first pass.
	staging    *database
	properties Properties
	// hasAdvanced is set once this call has done work that the next one would keep.
	hasAdvanced atomic.Bool
}

// maxPasses limits the snapshots of one call of Copy.
const maxPasses = 5

// errNewPass marks the failure of a pass that a later snapshot may not have.
var errNewPass = errors.New("the origin has changed during the pass")

// Copy copies the origin into a new database of the cluster, with up to jobs sessions on each side. It resumes an
// incomplete copy with the same Serial, and replaces any other copy of the migration. The database gets its name only
// when it is complete and gated. Link.Maintain then starts its subscription.
//
// target.Roles is ignored. After an error other than ErrNotBegun, the caller must call Detach, ReleaseOrigin or Copy.
func (m *Migration) Copy(ctx context.Context, target Target, jobs int) error {
	c := copier{Migration: m, target: target, jobs: jobs}
	defer func() {
		c.origin.close()
		c.admin.close()
		c.staging.close()
	}()
	if err := c.check(ctx); err != nil {
		return markedError{err, ErrNotBegun}
	}
	defer m.Cluster.Programs.User.RemoveAll(m.inDataDir(m.dumpDir())) // otherwise PostgreSQL removes it at its next start
	err := inOrder(ctx, c.prepare, c.runPasses)
	if err != nil && c.hasAdvanced.Load() {
		return markedError{err, ErrInterrupted}
	}
	return err
}

// check connects to both sides, and returns an error unless the copy can succeed.
func (c *copier) check(ctx context.Context) (err error) {
	// The empty name selects a database other than the migrated one.
	if c.admin, err = c.connectCluster(ctx, ""); err != nil {
		return err
	}
	if c.origin, err = c.connect(ctx, OnOrigin); err != nil {
		return err
	}
	if err := c.inspectOrigin(ctx); err != nil {
		return err
	}
	exists, err := c.admin.hasDatabase(ctx, c.Cluster.Database)
	if !exists {
		return err
	}
	// Only a database that no application has used may be replaced (S7).
	earlier, err := c.connect(ctx, OnCluster)
	if err != nil {
		return err
	}
	defer earlier.close()
	// This migration's gate shows that the database is an earlier copy.
	state, err := earlier.readGate(ctx)
	if err != nil || state != nil && state.Migration == c.ID {
		return err
	}
	return fmt.Errorf("database %s exists in the cluster, and is not a copy of this migration: drop it, or choose another name",
		c.Cluster.Database)
}

// inspectOrigin returns an error if anything prevents the migration, and stores the properties of the origin.
func (c *copier) inspectOrigin(ctx context.Context) (err error) {
	c.target.Roles, err = c.admin.list(ctx, `SELECT rolname::text FROM pg_roles
		WHERE shobj_description(oid, 'pg_authid') IS DISTINCT FROM `+literal(placeholderComment))
	if err != nil {
		return err
	}
	findings, err := c.origin.inspect(ctx, c.target)
	if err != nil {
		return err
	}
	c.properties = findings.Properties
	return findings.err()
}

// prepare removes everything of an earlier attempt from both sides, except for the staging database.
func (c *copier) prepare(ctx context.Context) error {
	err := inOrder(ctx,
		c.admin.releaseCluster,
		c.admin.statement("DROP DATABASE IF EXISTS "+ident(c.Cluster.Database)+" WITH (FORCE)"),
		c.origin.release,
		c.origin.createSchema,
		c.origin.statement(c.origin.setTransferSettings(c.Origin.User, true)))
	if err != nil {
		return err
	}
	// This creates the directory of the dump, with the password file and the CAs for pg_dump.
	return c.writeLoginIn(c.dumpDir())
}

// runPasses runs passes until one completes the copy. Meanwhile it protects the origin, as Link.Maintain does later.
func (c *copier) runPasses(ctx context.Context) error {
	monitor, err := c.connect(ctx, OnOrigin)
	if err != nil {
		return err
	}
	defer monitor.close()
	protect := throttled(func() error { return inOrder(ctx, monitor.limitCopyWAL, monitor.requireIdentities) })
	return watching(ctx, protect, func(ctx context.Context) error {
		for number := 1; ; number++ {
			err := c.pass(ctx, number == maxPasses)
			if !errors.Is(err, errNewPass) && !errors.Is(err, errYielded) {
				return err
			}
			if number == maxPasses {
				return brokenf("the origin has changed during each of %d passes; in the last one, %w", maxPasses, err)
			}
			// The change may have added something that cannot be migrated.
			if err := c.inspectOrigin(ctx); err != nil {
				return err
			}
		}
	})
}

// limitCopyWAL returns ErrBroken if the slot of a copy retains too much WAL. It does so from the moment at which its
// creation begins to wait for other transactions.
func (d *database) limitCopyWAL(ctx context.Context) error {
	m := d.migration
	var retained pg.Bytes
	err := d.get(ctx, `SELECT coalesce(max(pg_current_wal_lsn() - restart_lsn), 0)::bigint
		FROM pg_replication_slots WHERE starts_with(slot_name, `+literal(m.slotPrefix())+")", &retained)
	if err != nil {
		return err
	}
	limit := m.WALLimit
	if m.OnCopyRetains != nil {
		limit = m.OnCopyRetains(retained)
	}
	if retained > limit {
		return brokenf("its slot retained %s of WAL on the origin, which exceeds max_retained_wal", retained.Human())
	}
	return nil
}

// pass brings the staging database up to a new snapshot, and completes the copy unless it returns an error.
func (c *copier) pass(ctx context.Context, isLast bool) error {
	c.report("publishing the origin's tables", 0, 0)
	// The baseline precedes the slot, so that it covers every change that the snapshot could miss.
	if err := errors.Join(c.origin.dropSlots(ctx, allSlots), inOrder(ctx, c.origin.publish, c.origin.saveBaseline)); err != nil {
		return err
	}
	// The slot is temporary until the copy is complete, so a lost ramd leaves none.
	c.report("waiting for the origin's running transactions", 0, 0)
	replication, err := c.Origin.connectReplication(ctx)
	if err != nil {
		return err
	}
	defer replication.Close(ctx)
	slot, err := createTemporarySlot(ctx, replication, c.workingSlot())
	if err != nil {
		return c.origin.wrap(fmt.Errorf("create a slot: %w", err))
	}
	if err := c.dumpSchema(ctx, slot.snapshot); err != nil {
		return err
	}
	isResumed, err := c.prepareStaging(ctx)
	if err != nil {
		return err
	}
	if err := c.copyTables(ctx, slot); err != nil {
		return err
	}
	// The next command releases the snapshot, which keeps the origin from vacuuming.
	if err := replication.Exec(ctx, "IDENTIFY_SYSTEM").Close(); err != nil {
		return c.origin.wrap(err)
	}
	if err := c.repeatIfChanged(ctx, anyChanges); err != nil {
		return err
	}
	if err := c.buildIndexes(ctx, isResumed); err != nil {
		return err
	}
	c.report("analyzing the tables", 0, 0)
	if err := c.staging.analyze(ctx); err != nil {
		return err
	}
	// The copy is consistent now. A later change is reported like one after the copy, unless it is cheap to include.
	isCheap := func(changes []schemaChange) bool {
		_, canFollow := followChanges(changes)
		return canFollow && !isLast
	}
	if err := c.repeatIfChanged(ctx, isCheap); err != nil {
		return err
	}
	if err := inOrder(ctx, c.finish, c.rename); err != nil {
		return err
	}
	return c.subscribe(ctx, slot.position)
}

func anyChanges([]schemaChange) bool { return true }

// repeatIfChanged returns errNewPass if the origin's schema has changed during the pass, and the changes satisfy a
// condition.
func (c *copier) repeatIfChanged(ctx context.Context, matter func([]schemaChange) bool) error {
	changes, err := c.origin.schemaChanges(ctx)
	if len(changes) == 0 || !matter(changes) {
		return err
	}
	return markedError{fmt.Errorf("the schema has changed: %s", commas(describeChanges(changes))), errNewPass}
}

// exportedSlot is a new slot. The snapshot shows exactly the commits before position.
type exportedSlot struct {
	position pg.LSN
	snapshot string
	// server has the system identifier and the timeline. After a failover, transaction IDs may have been used again.
	server string
}

// createTemporarySlot creates a slot whose snapshot is valid until the next command on conn.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html#PROTOCOL-REPLICATION-CREATE-REPLICATION-SLOT.
func createTemporarySlot(ctx context.Context, conn *pgconn.PgConn, name string) (exportedSlot, error) {
	run := func(command string) ([][]byte, error) {
		results, err := conn.Exec(ctx, command).ReadAll()
		if err != nil {
			return nil, err
		}
		if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < 3 {
			return nil, errors.New("the response is not that of PostgreSQL")
		}
		return results[0].Rows[0], nil
	}
	system, err := run("IDENTIFY_SYSTEM")
	if err != nil {
		return exportedSlot{}, err
	}
	slot, err := run("CREATE_REPLICATION_SLOT " + name + " TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT")
	if err != nil {
		return exportedSlot{}, err
	}
	position, err := pg.ParseLSN(string(slot[1]))
	return exportedSlot{position: position, snapshot: string(slot[2]), server: fmt.Sprintf("%s %s", system[0], system[1])}, err
}

func (c *copier) dumpPath() string { return filepath.Join(c.inDataDir(c.dumpDir()), "schema") }

// dumpSchema dumps the origin's schema as the snapshot shows it. Only this locks all tables at once.
func (c *copier) dumpSchema(ctx context.Context, snapshot string) error {
	c.report("dumping the schema", 0, 0)
	args, err := c.origin.withoutConfigurations(ctx)
	if err != nil {
		return err
	}
	args = append(args, preData, postData, "--snapshot="+snapshot)
	command := c.dumpCommand(c.Origin.conninfo(c.inDataDir(c.dumpDir())), c.dumpPath(), args...)
	err = c.origin.yielding(ctx, func(ctx context.Context) error { return c.Cluster.Programs.Run(ctx, command) })
	// A change may be the reason why pg_dump has failed.
	return cmp.Or(c.repeatIfChanged(ctx, anyChanges), err)
}

// buildIndexes restores the section post-data. If a resumed staging database rejects an entry, it drops that database and
// returns errNewPass.
func (c *copier) buildIndexes(ctx context.Context, isResumed bool) error {
	// Another migration may have dropped the unused ones since the section pre-data.
	if err := c.createPlaceholders(ctx, c.origin, c.admin); err != nil {
		return err
	}
	const countObjects = "SELECT (SELECT count(*) FROM pg_index) + (SELECT count(*) FROM pg_constraint)"
	var before, after int64
	if err := c.staging.get(ctx, countObjects, &before); err != nil {
		return err
	}
	reportSize := func() error {
		var size pg.Bytes
		if err := c.admin.get(ctx, "SELECT pg_database_size("+literal(c.name())+")", &size); err != nil {
			return err
		}
		c.report("building the indexes", size, max(size, c.properties.Size))
		return nil
	}
	var isRejected bool
	err := watching(ctx, throttled(reportSize), func(ctx context.Context) error {
		failures, err := c.restoreMissing(ctx, isResumed, postData, "--jobs="+strconv.Itoa(c.jobs))
		isRejected = err != nil && len(failures) > 0 && ctx.Err() == nil // a canceled statement fails too
		return err
	})
	if isRejected {
		// The next call would fail here too, and then discard the work.
		c.hasAdvanced.Store(false)
		if !isResumed {
			return err
		}
		// The objects of an earlier pass may be the cause, such as the key that a new partition has inherited.
		c.staging.close()
		return cmp.Or(c.admin.dropStaging(ctx), error(markedError{err, errNewPass}))
	}
	counting, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
	defer cancel()
	if c.staging.get(counting, countObjects, &after) == nil && after > before {
		c.hasAdvanced.Store(true)
	}
	return err
}

// createPlaceholders creates the roles that the dump refers to, and that the server of to lacks.
func (m *Migration) createPlaceholders(ctx context.Context, origin, to *database) error {
	existing, err := to.list(ctx, "SELECT rolname::text FROM pg_roles")
	if err != nil {
		return err
	}
	// Only a superuser can own a foreign-data wrapper.
	missing, err := rowsOf[struct{ Name, Attribute string }](ctx, origin, `SELECT rolname::text,
			CASE WHEN rolsuper THEN 'SUPERUSER' ELSE 'NOSUPERUSER' END
		FROM pg_roles WHERE rolname IN (SELECT rolname FROM (`+referencedRoles+`) r) AND rolname <> ALL (`+textArray(existing)+")")
	for _, role := range missing {
		create := fmt.Sprintf("CREATE ROLE %[1]s NOLOGIN %[2]s; COMMENT ON ROLE %[1]s IS %[3]s",
			ident(role.Name), role.Attribute, literal(placeholderComment))
		if err := to.run(ctx, create); err != nil {
			return err
		}
	}
	return err
}

// analyze gathers the statistics of the tables. Without their names, ANALYZE would also read the foreign tables.
func (d *database) analyze(ctx context.Context) error {
	// The analysis of a parent reads its children, so parents are omitted if any child is foreign.
	tables, err := d.list(ctx, "SELECT name FROM "+userRelations+` r WHERE relkind IN ('r', 'p', 'm') AND NOT (relhassubclass
		AND EXISTS (SELECT FROM pg_inherits JOIN pg_foreign_table ON ftrelid = inhrelid))`)
	if err != nil || len(tables) == 0 {
		return err
	}
	return d.run(ctx, "SET synchronous_commit = off", "ANALYZE "+commas(tables), "SET synchronous_commit = on")
}

// finish removes the placeholders from the restored database, gives it the origin's sequence values and privileges, and
// gates it. The copy cannot be resumed after that.
func (c *copier) finish(ctx context.Context) error {
	staging := c.staging
	if err := advanceSequences(ctx, c.origin, staging); err != nil {
		return err
	}
	// The first commit waits for the standbys to receive the copy, which may take long.
	progress := c.progressSchema()
	if err := staging.run(ctx, "UPDATE "+progress+".state SET serial = serial"); err != nil {
		return err
	}
	// The next call keeps nothing from here on, so a failure that persists must use up the caller's attempts.
	c.hasAdvanced.Store(false)
	if err := staging.run(ctx, "DROP SCHEMA "+progress+" CASCADE"); err != nil {
		return err
	}
	placeholders, err := staging.placeholders(ctx)
	if err != nil {
		return err
	}
	var superuser string
	if err := staging.get(ctx, "SELECT quote_ident(rolname) FROM pg_roles WHERE oid = 10", &superuser); err != nil {
		return err
	}
	statements := []string{"REVOKE ALL ON DATABASE " + c.name() + " FROM PUBLIC"}
	for _, role := range placeholders {
		statements = append(statements, fmt.Sprintf("REASSIGN OWNED BY %[1]s TO %[2]s; DROP OWNED BY %[1]s", role, superuser))
	}
	roles, err := staging.list(ctx, "SELECT rolname::text FROM pg_roles WHERE quote_ident(rolname) <> ALL ("+
		textArray(placeholders)+") UNION ALL SELECT ''")
	if err != nil {
		return err
	}
	for _, privilege := range []string{"CONNECT", "CREATE", "TEMPORARY"} {
		grants, err := c.origin.grantees(ctx, privilege)
		if err != nil {
			return err
		}
		for _, g := range grants {
			if slices.Contains(roles, g.Role) {
				statements = append(statements, g.statement(privilege, c.name()))
			}
		}
	}
	if err := staging.run(ctx, statements...); err != nil {
		return err
	}
	if err := staging.dropPlaceholders(ctx); err != nil {
		return err
	}
	// Setting up the gate needs the migration's own schema, which the dump excludes.
	if err := staging.createSchema(ctx); err != nil {
		return err
	}
	return staging.closeDatabase(ctx)
}

// rename gives the staging database its name.
func (c *copier) rename(ctx context.Context) error {
	c.staging.close()
	// PostgreSQL waits a few seconds for sessions, such as ramd's own, to leave the database.
	return await(ctx, "the sessions in the copy to end", func() (bool, error) {
		err := c.admin.run(ctx, fmt.Sprintf("ALTER DATABASE %[1]s CONNECTION LIMIT -1; ALTER DATABASE %[1]s RENAME TO %[2]s",
			c.name(), ident(c.Cluster.Database)))
		if session.HasCode(err, objectInUse) {
			return false, c.admin.run(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = "+literal(c.name()))
		}
		return true, err
	})
}

// subscribe creates the disabled subscription at the position of the snapshot, and then the guard.
func (c *copier) subscribe(ctx context.Context, position pg.LSN) error {
	cluster, err := c.connect(ctx, OnCluster)
	if err != nil {
		return err
	}
	defer cluster.close()
	applier := ident(c.Cluster.Applier)
	connection := literal(c.Origin.conninfo(c.dumpDir()).String())
	err = cluster.run(ctx,
		"CREATE ROLE "+applier+" SUPERUSER LOGIN; "+cluster.setTransferSettings(c.Cluster.Applier, true),
		"SET ROLE "+applier,
		// It logs in to read the list of tables. The directory of that login is removed before it is enabled.
		c.createSubscription(connection, c.workingSlot(), cluster.major, false),
		"SET ROLE NONE")
	if err != nil {
		return err
	}
	// The origin gets a permanent slot only when no failover of the cluster can lose the copy.
	if err := cluster.setAppliedPosition(ctx, position); err != nil {
		return err
	}
	// The server has not crashed since the copy began.
	if err := c.admin.run(ctx, "SELECT 1"); err != nil {
		return err
	}
	// This fails if a later stage of the migration, or a later primary, has superseded this copy.
	if err := c.origin.awaitDurable(ctx, nil); err != nil {
		return err
	}
	// The last argument makes the new slot permanent.
	return c.origin.run(ctx, fmt.Sprintf("SELECT pg_copy_logical_replication_slot(%s, %s, false)",
		literal(c.workingSlot()), literal(c.guardSlot())))
}
