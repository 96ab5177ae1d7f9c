package logical

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/instance/session"
)

// progressTemplate creates the tables with which the staging database records its own contents. A row of parts is
// committed together with the rows that it describes, so the record survives a crash or a failover exactly as they do.
//
//   - state has one row. baseline is that of the origin from which the schema comes. is_restored is set once the
//     database has all of that schema's section pre-data.
//   - parts has the ranges of blocks that a table has been given. version and horizon are those of tableCopy.
const progressTemplate = `CREATE SCHEMA %[1]s;
CREATE TABLE %[1]s.state (serial bigint NOT NULL, definition text NOT NULL, baseline text[] NOT NULL, is_restored bool NOT NULL);
INSERT INTO %[1]s.state VALUES (%[2]d, %[3]s, '{}', false);
CREATE TABLE %[1]s.parts (name text, first bigint, next bigint NOT NULL, version text NOT NULL, horizon bigint NOT NULL,
  PRIMARY KEY (name, first))`

// progressSchema is the name of the schema with those tables.
func (m *Migration) progressSchema() string { return m.name() + "_progress" }

// errOutdated is returned if the staging database cannot be given the origin's present schema.
var errOutdated = errors.New("the incomplete copy cannot be resumed")

// prepareStaging gives the staging database the section pre-data of the dump, and connects to it. It keeps the database of
// an earlier pass if it can, and reports whether it has.
func (c *copier) prepareStaging(ctx context.Context) (isResumed bool, err error) {
	c.report("restoring the schema", 0, 0)
	baseline, err := c.origin.list(ctx, c.origin.baselineLines())
	if err != nil {
		return false, err
	}
	c.staging.close()
	if err := c.resumeStaging(ctx, baseline); !errors.Is(err, errOutdated) {
		return true, err
	}
	c.staging.close()
	// The limit does not apply to superusers.
	if err := inOrder(ctx, c.admin.dropStaging, c.admin.statement(c.definition()+" CONNECTION LIMIT 0")); err != nil {
		return false, err
	}
	if c.staging, err = c.connectCluster(ctx, c.name()); err != nil {
		return false, err
	}
	if err := c.staging.run(ctx, fmt.Sprintf(progressTemplate, c.progressSchema(), c.Serial, literal(c.definition()))); err != nil {
		return false, err
	}
	_, err = c.restoreDefinitions(ctx, baseline, false)
	return false, err
}

// definition returns the statement that creates the staging database.
func (c *copier) definition() string { return c.target.Create(c.name(), c.properties) }

// resumeStaging is prepareStaging for an existing database. It returns errOutdated if there is none, if it belongs to an
// earlier request for a copy, or if the origin's schema has changed in a way that it cannot follow.
func (c *copier) resumeStaging(ctx context.Context, baseline []string) (err error) {
	// An interrupted DROP DATABASE leaves another limit.
	usable, err := c.admin.list(ctx, "SELECT datname::text FROM pg_database WHERE datconnlimit = 0 AND datname = "+literal(c.name()))
	if len(usable) == 0 {
		return cmp.Or(err, errOutdated)
	}
	// The sessions of a killed ramd may still be about to commit.
	err = c.admin.awaitTrue(ctx, "the sessions of an earlier copy to end", `SELECT count(pg_terminate_backend(pid)) = 0
		FROM pg_stat_activity WHERE datname = `+literal(c.name())+" AND application_name = "+literal(applicationName))
	if err != nil {
		return err
	}
	if c.staging, err = c.connectCluster(ctx, c.name()); err != nil {
		return err
	}
	var earlier []string
	var isRestored bool
	err = c.staging.get(ctx, fmt.Sprintf("SELECT baseline, is_restored FROM %s.state WHERE serial = %d AND definition = %s",
		c.progressSchema(), c.Serial, literal(c.definition())), &earlier, &isRestored)
	if errors.Is(err, pgx.ErrNoRows) || session.HasCode(err, undefinedTable) {
		return errOutdated
	}
	if err != nil {
		return err
	}
	// These checks would reject older rows that are copied again. The section post-data adds them again.
	if err := c.staging.generated(dropUnvalidated)(ctx); err != nil {
		return err
	}
	changes := slices.DeleteFunc(changesBetween(earlier, baseline), func(change schemaChange) bool { return c.leaves(change.object) })
	if isRestored && len(changes) == 0 {
		return nil
	}
	drops, canFollow := followChanges(changes)
	if !canFollow {
		return errOutdated
	}
	err = c.staging.run(ctx, drops...)
	if isRejection(err) { // another object depends on one of them
		return errOutdated
	}
	if err != nil {
		return err
	}
	failures, err := c.restoreDefinitions(ctx, baseline, true)
	if len(failures) > 0 {
		return errOutdated
	}
	return err
}

// isRejection reports whether the server has rejected a statement, as opposed to ending the session or being unreachable.
func isRejection(err error) bool {
	rejection, isOfServer := errors.AsType[*pgconn.PgError](err)
	return isOfServer && rejection.SeverityUnlocalized == "ERROR"
}

// followChanges reports whether a staging database can follow changes of the origin's schema, and returns the statements
// that drop its surplus objects. New objects are restored from the dump. The dump cannot alter an existing one.
func followChanges(changes []schemaChange) (drops []string, canFollow bool) {
	for _, change := range changes {
		kind, name, _ := strings.Cut(change.object, " ")
		switch {
		case change.kind == objectCreated, change.object == databasePrivileges, change.object == databaseSettings:
			// The database gets its privileges at the end, and its settings from the spec.
		case change.kind == objectDropped && kind == "table":
			// It comes before the sequences that it uses.
			drops = slices.Insert(drops, 0, "DROP TABLE IF EXISTS "+name)
		case change.kind == objectDropped && kind == "sequence":
			drops = append(drops, "DROP SEQUENCE IF EXISTS "+name)
		default:
			return nil, false
		}
	}
	return drops, true
}

// restoreDefinitions restores the section pre-data, and records the baseline that it corresponds to.
func (c *copier) restoreDefinitions(ctx context.Context, baseline []string, isResumed bool) (restoreFailures, error) {
	state := c.progressSchema() + ".state"
	// The baseline comes first, so that it has every object that an interrupted restore may have created.
	if _, err := c.staging.Exec(ctx, "UPDATE "+state+" SET baseline = $1, is_restored = false", baseline); err != nil {
		return nil, c.staging.wrap(err)
	}
	if err := c.createPlaceholders(ctx, c.origin, c.admin); err != nil {
		return nil, err
	}
	if failures, err := c.restoreMissing(ctx, isResumed, preData); err != nil {
		return failures, err
	}
	return nil, c.staging.run(ctx, "UPDATE "+state+" SET is_restored = true")
}

// restoreMissing restores those entries of the origin's dump that the staging database lacks. It dumps that database to
// find them, unless it is new. The server runs each entry as one transaction, so none is incomplete.
func (c *copier) restoreMissing(ctx context.Context, isResumed bool, args ...string) (restoreFailures, error) {
	omitted, err := c.origin.entriesOfExtensions(ctx, c.leavesExtension)
	if err != nil {
		return nil, err
	}
	entries, err := c.listEntries(ctx, c.dumpPath(), omitted)
	if err != nil {
		return nil, err
	}
	if isResumed {
		present, err := c.stagedObjects(ctx)
		if err != nil {
			return nil, err
		}
		entries = slices.DeleteFunc(entries, func(entry dumpEntry) bool { return present[entry.object] })
	}
	return c.restore(ctx, c.dumpPath(), entries, c.Cluster.Login, append(args, "--exit-on-error")...)
}

// stagedObjects returns the objects in a dump of the staging database.
func (c *copier) stagedObjects(ctx context.Context) (map[string]bool, error) {
	dump := c.dumpPath() + ".staged"
	if err := c.Cluster.Programs.Run(ctx, c.dumpCommand(c.inStaging(c.Cluster.Login), dump, preData, postData)); err != nil {
		return nil, err
	}
	entries, err := c.listEntries(ctx, dump, nil)
	objects := map[string]bool{}
	for _, entry := range entries {
		objects[entry.object] = true
	}
	return objects, err
}
