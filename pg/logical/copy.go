package logical

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// The copy is restored into a staging database with the name Migration.name, and then renamed. It is fenced: CONNECT is
// revoked until the cutover. The working slot is the origin's slot from which the cluster's subscription streams. The
// guard is a permanent slot that trails it, and from which later working slots are copied. Placeholders are temporary
// roles that stand in for the origin's administrative roles during pg_restore.

// copier holds the state of one copy.
type copier struct {
	*Migration
	target Target
	jobs   int
	origin *database
	// admin is a session in another database of the cluster. It ends if the server crashes, which loses the asynchronous
	// commits of pg_restore.
	admin      *database
	properties Properties
	// progressDue is the time of the next measurement.
	progressDue time.Time
}

// Copy copies the origin into a new database of the cluster, with up to jobs sessions on each side. It replaces an earlier
// copy of the same migration. The database gets its name only when it is complete and fenced. Link.Maintain then starts
// its subscription.
//
// target.Roles is ignored. After an error other than ErrNotBegun, the caller must call Detach or Copy.
func (m *Migration) Copy(ctx context.Context, target Target, jobs int) error {
	c := copier{Migration: m, target: target, jobs: jobs}
	defer func() {
		c.origin.close()
		c.admin.close()
	}()
	if err := c.check(ctx); err != nil {
		// The error matches ErrNotBegun, but keeps its message.
		return markedError{err, ErrNotBegun}
	}
	if err := c.prepare(ctx); err != nil {
		return err
	}
	defer m.Cluster.Programs.User.RemoveAll(m.inDataDir(m.dumpDir())) // otherwise PostgreSQL removes it at its next start

	// The slot is temporary until the copy is complete, so a lost ramd leaves none.
	m.report("waiting for the origin's running transactions", 0, 0)
	replication, err := m.Origin.connectReplication(ctx)
	if err != nil {
		return err
	}
	defer replication.Close(ctx)
	slot, err := createTemporarySlot(ctx, replication, m.workingSlot())
	if err != nil {
		return c.origin.wrap(fmt.Errorf("create a slot: %w", err))
	}
	// This marker precedes the changes that accumulate during the copy, so the lag is known while they are applied.
	if _, err := c.origin.writeMarker(ctx); err != nil {
		return err
	}
	if err := c.dump(ctx, slot.snapshot); err != nil {
		return err
	}
	// The next command releases the snapshot, which keeps the origin from vacuuming.
	if err := replication.Exec(ctx, "IDENTIFY_SYSTEM").Close(); err != nil {
		return c.origin.wrap(err)
	}
	// A table that is rewritten between the snapshot and pg_dump's lock is dumped empty, without an error.
	if err := c.origin.requireSameSchema(ctx); err != nil {
		return err
	}
	if err := c.restore(ctx); err != nil {
		return err
	}
	return c.subscribe(ctx, slot.position)
}

// check connects to both sides, and returns an error unless the copy can succeed.
func (c *copier) check(ctx context.Context) (err error) {
	// The empty name selects a database other than the migrated one.
	if c.admin, err = c.connectCluster(ctx, ""); err != nil {
		return err
	}
	if c.target.Roles, err = c.admin.list(ctx, "SELECT rolname::text FROM pg_roles"); err != nil {
		return err
	}
	if c.origin, err = c.connect(ctx, OnOrigin); err != nil {
		return err
	}
	findings, err := c.origin.inspect(ctx, c.target)
	if err != nil {
		return err
	}
	if len(findings.Blockers) > 0 {
		return errors.New(strings.Join(findings.Blockers, "; "))
	}
	c.properties = findings.Properties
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
	// This migration's fence shows that the database is an earlier copy.
	state, err := earlier.readFence(ctx)
	if err == nil && (state == nil || state.Migration != c.ID) {
		return fmt.Errorf("database %s exists in the cluster, and is not a copy of this migration: drop it, or choose another name",
			c.Cluster.Database)
	}
	return err
}

// prepare removes an earlier attempt from both sides, and publishes the origin's tables.
func (c *copier) prepare(ctx context.Context) error {
	c.report("publishing the origin's tables", 0, 0)
	execute := func(d *database, sql string) func(context.Context) error {
		return func(ctx context.Context) error { return d.run(ctx, sql) }
	}
	err := inOrder(ctx,
		c.detachCluster,
		execute(c.admin, "DROP DATABASE IF EXISTS "+ident(c.Cluster.Database)+" WITH (FORCE)"),
		c.origin.release,
		c.origin.createSchema,
		execute(c.origin, setTransferSettings(c.Origin.User, c.Origin.Database, true)),
		c.origin.publish,
		c.origin.saveBaseline) // before the slot, so that it covers every change that the dump could miss
	if err != nil {
		return err
	}
	// This creates the directory of the dump, with the password file and the CAs for pg_dump.
	return c.writeLoginIn(c.dumpDir())
}

// exportedSlot is a new slot. The snapshot shows exactly the commits before position.
type exportedSlot struct{ position, snapshot string }

// createTemporarySlot creates a slot whose snapshot is valid until the next command on conn.
//
// See https://www.postgresql.org/docs/current/protocol-replication.html#PROTOCOL-REPLICATION-CREATE-REPLICATION-SLOT.
func createTemporarySlot(ctx context.Context, conn *pgconn.PgConn, name string) (exportedSlot, error) {
	results, err := conn.Exec(ctx, "CREATE_REPLICATION_SLOT "+name+" TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT").ReadAll()
	if err != nil {
		return exportedSlot{}, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < 3 {
		return exportedSlot{}, errors.New("the response is not that of PostgreSQL")
	}
	row := results[0].Rows[0]
	return exportedSlot{position: string(row[1]), snapshot: string(row[2])}, nil
}

// maxStatement replaces the stall timeout of programs, which are idle while the server builds an index.
const maxStatement = 7 * 24 * time.Hour

// dumpCommand returns the pg_dump of everything that a migration copies. dir has the files of writeLogin.
func (m *Migration) dumpCommand(dir string, args ...string) program.Command {
	return program.Command{
		Program: "pg_dump", MinStallTimeout: maxStatement, Env: []string{transferOptions(nil)},
		Args: append(args, "--no-password", "--dbname="+m.Origin.conninfo(dir).String(), "--compress=0",
			"--lock-wait-timeout=2000", "--no-blobs", "--no-unlogged-table-data", "--no-publications", "--no-subscriptions",
			"--no-security-labels", "--exclude-schema="+pg.MigrationPrefix+"????????", "--exclude-schema="+pg.FenceSchema),
	}
}

func (c *copier) dumpPath() string { return filepath.Join(c.inDataDir(c.dumpDir()), "dump") }

func (c *copier) dump(ctx context.Context, snapshot string) error {
	command := c.dumpCommand(c.inDataDir(c.dumpDir()),
		"--format=directory", "--file="+c.dumpPath(), "--no-sync", "--jobs="+strconv.Itoa(c.jobs), "--snapshot="+snapshot)
	measure := func() (size pg.Bytes, err error) {
		entries, _ := c.Cluster.Programs.User.ReadDir(c.dumpPath()) // pg_dump may not have created it yet
		for _, e := range entries {
			size += sizeOf(e)
		}
		return size, nil
	}
	watch := c.watcher(ctx, "dumping the origin", c.properties.TableSize, measure)
	// yielding calls watch periodically, and ends the dump if a statement of the application waits for its locks.
	return c.origin.yielding(ctx, watch, func(ctx context.Context) error { return c.Cluster.Programs.Run(ctx, command) })
}

func sizeOf(e fs.DirEntry) pg.Bytes {
	info, err := e.Info()
	if err != nil {
		return 0
	}
	return pg.Bytes(info.Size())
}

// progressInterval is the time between two measurements of a copy.
const progressInterval = time.Second

// watcher returns a function that reports progress, and returns ErrBroken when the slot retains too much WAL.
func (c *copier) watcher(ctx context.Context, activity string, total pg.Bytes, measure func() (pg.Bytes, error)) func() error {
	c.report(activity, 0, total)
	return func() error {
		began := time.Now()
		if began.Before(c.progressDue) {
			return nil
		}
		done, err := measure()
		if err != nil {
			return err
		}
		c.report(activity, done, max(done, total))
		// A measurement lists every file, of which there may be very many.
		c.progressDue = time.Now().Add(max(progressInterval, 50*time.Since(began)))
		var retained pg.Bytes
		err = c.origin.get(ctx, `SELECT coalesce(max(pg_current_wal_lsn() - restart_lsn), 0)::bigint
			FROM pg_replication_slots WHERE slot_name = `+literal(c.workingSlot()), &retained)
		if retained > c.WALLimit {
			return brokenf("its slot retained %s of WAL on the origin, which exceeds max_retained_wal", retained.Human())
		}
		return err
	}
}

// omittedEntries matches the lines of pg_restore --list that stay behind. The privileges on PostgreSQL's own objects are
// the provider's, and may concern functions that only its servers have.
var omittedEntries = regexp.MustCompile(
	`^\d+; \d+ \d+ (ACL (pg_catalog|information_schema) |(COMMENT - )?EVENT TRIGGER |USER MAPPING )`)

// extensionEntry matches the lines of an extension, and captures its name.
var extensionEntry = regexp.MustCompile(`^\d+; \d+ \d+ (?:EXTENSION -|COMMENT - EXTENSION) "?([^ "]+)`)

// restoreCommand returns the pg_restore of a dump into a database, and writes the list of its entries next to the dump.
// It omits the extensions for which omits returns true.
func (m *Migration) restoreCommand(
	ctx context.Context, dump string, login pg.Conninfo, omits func(extension string) bool, args ...string,
) (program.Command, error) {
	var all, kept bytes.Buffer
	err := m.Cluster.Programs.Run(ctx, program.Command{Program: "pg_restore", Args: []string{"--list", dump}, Stdout: &all})
	if err != nil {
		return program.Command{}, err
	}
	for line := range bytes.Lines(all.Bytes()) {
		extension := extensionEntry.FindSubmatch(line)
		if !omittedEntries.Match(line) && (extension == nil || !omits(string(extension[1]))) {
			kept.Write(line)
		}
	}
	list := dump + ".list"
	to := maps.Clone(login)
	to["dbname"] = m.name()
	to["application_name"] = applicationName
	delete(to, "password") // passwords must not appear on a command line (S8)
	return program.Command{
		Program: "pg_restore", MinStallTimeout: maxStatement,
		Args: append(args, "--no-password", "--no-tablespaces", "--use-list="+list, "--dbname="+to.String(), dump),
		// The copy is made durable once, at its end.
		Env: []string{"PGPASSWORD=" + login["password"], transferOptions(map[string]string{"synchronous_commit": "off"})},
	}, m.Cluster.Programs.User.WriteFile(list, kept.Bytes())
}

func (m *Migration) leavesExtension(name string) bool {
	return m.leaves("extension "+name) || m.leaves("extension "+ident(name))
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
			ident(role.Name), role.Attribute, literal(m.placeholderComment()))
		if err := to.run(ctx, create); err != nil {
			return err
		}
	}
	return err
}

// restore loads the dump into the staging database, and gives that its name.
func (c *copier) restore(ctx context.Context) error {
	// The limit does not apply to superusers.
	err := c.admin.run(ctx, c.target.Create(c.name(), c.properties)+" CONNECTION LIMIT 0")
	if err == nil {
		err = c.createPlaceholders(ctx, c.origin, c.admin)
	}
	if err != nil {
		return err
	}
	command, err := c.restoreCommand(ctx, c.dumpPath(), c.Cluster.Login, c.leavesExtension,
		"--exit-on-error", "--jobs="+strconv.Itoa(c.jobs))
	if err != nil {
		return err
	}
	staging, err := c.connectCluster(ctx, c.name())
	if err != nil {
		return err
	}
	defer staging.close()
	measure := func() (size pg.Bytes, err error) {
		err = c.admin.get(ctx, "SELECT pg_database_size("+literal(c.name())+")", &size)
		return size, err
	}
	err = watching(ctx, c.watcher(ctx, "restoring the dump", c.properties.Size, measure), func(ctx context.Context) error {
		if err := c.Cluster.Programs.Run(ctx, command); err != nil {
			return err
		}
		return staging.analyze(ctx)
	})
	if err == nil {
		err = c.finish(ctx, staging)
	}
	if err != nil {
		return err
	}
	staging.close()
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

// finish removes the placeholders from the restored database, gives it the origin's privileges, and fences it.
func (c *copier) finish(ctx context.Context, staging *database) error {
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
		statements = append(statements, fmt.Sprintf("REASSIGN OWNED BY %[1]s TO %[2]s; DROP OWNED BY %[1]s; DROP ROLE %[1]s", role, superuser))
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
	// Setting up the fence needs the migration's own tables, which the dump excludes.
	if err := staging.createSchema(ctx); err != nil {
		return err
	}
	return staging.closeDatabase(ctx)
}

// subscribe creates the disabled subscription at the position of the snapshot, and then the guard.
func (c *copier) subscribe(ctx context.Context, position string) error {
	cluster, err := c.connect(ctx, OnCluster)
	if err != nil {
		return err
	}
	defer cluster.close()
	applier := ident(c.Cluster.Applier)
	connection := literal(c.Origin.conninfo(c.dumpDir()).String())
	err = cluster.run(ctx,
		"CREATE ROLE "+applier+" SUPERUSER LOGIN; "+setTransferSettings(c.Cluster.Applier, cluster.name, true),
		"SET ROLE "+applier,
		// It logs in to read the list of tables. The directory of that login is removed before it is enabled.
		c.createSubscription(connection, c.workingSlot(), cluster.major, false),
		"SET ROLE NONE",
		fmt.Sprintf("SELECT pg_replication_origin_advance('pg_' || oid, %s) FROM pg_subscription WHERE subname = %s",
			literal(position), literal(c.name())))
	if err == nil {
		// The origin gets a permanent slot only when no failover of the cluster can lose the copy.
		err = cluster.awaitDurable(ctx)
	}
	if err == nil {
		err = c.admin.run(ctx, "SELECT 1") // the server has not crashed since the restore began
	}
	if err == nil {
		// This fails if a later stage of the migration, or a later primary, has superseded this copy.
		err = c.origin.claim(ctx, nil)
	}
	if err != nil {
		return err
	}
	// The last argument makes the new slot permanent.
	return c.origin.run(ctx, fmt.Sprintf("SELECT pg_copy_logical_replication_slot(%s, %s, false)",
		literal(c.workingSlot()), literal(c.guardSlot())))
}
