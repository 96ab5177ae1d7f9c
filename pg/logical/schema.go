package logical

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// Fragments of queries about the application's objects.
const (
	// userSchemas are all schemas but those of PostgreSQL, including the temporary ones, and those of migrations.
	userSchemas = `(SELECT * FROM pg_namespace WHERE nspname !~
		'^(pg_|information_schema$|` + pg.GateSchema + `$|` + pg.MigrationPrefix + `[0-9a-f]{8}$)')`
	// userRelations are the relations in those schemas that belong to no extension, with their qualified name.
	userRelations = `(SELECT c.*, nspname, format('%I.%I', nspname, relname) AS name
		FROM pg_class c JOIN ` + userSchemas + ` n ON n.oid = relnamespace
		WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f', 'c') AND c.oid NOT IN (SELECT objid FROM pg_depend
			WHERE classid = 'pg_class'::regclass AND refclassid = 'pg_extension'::regclass AND deptype = 'e'))`
	// migratedTables are the tables that are published. Partitions are published by name, because the root of a
	// partitioned table would include the rows of its foreign partitions.
	migratedTables = `(SELECT * FROM ` + userRelations + ` r WHERE relkind = 'r' AND relpersistence = 'p')`
	// lacksIdentity is true for such a table t if PostgreSQL rejects its updates and deletes while it is published.
	lacksIdentity = `(t.relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indimmediate
		AND indisvalid AND CASE t.relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END))`
)

// published returns a query for the OIDs of the tables in the migration's publication.
func (m *Migration) published() string {
	return "SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = " + literal(m.name())
}

// largeObjects names all large objects in Migration.LeaveBehind.
const largeObjects = "large objects"

// fingerprint returns a query for the name and the digest of each object of the schema. It is compared only with an
// earlier result of the same server.
//
// Columns are represented by the transaction that has last changed them, because ALTER TYPE ... USING can change all rows
// and leave the definition as it was. Everything else is represented by its content, so that routine maintenance such as
// REINDEX CONCURRENTLY is no change. The triggers and constraints that implement a foreign key are omitted, so that a new
// table or partition is no change of the tables at the key's other end. So are the schemas and functions of an extension
// that is left behind, which an operator creates in the cluster after the cutover.
func (d *database) fingerprint() string {
	m := d.migration
	ofDatabase := ""
	if d.side == OnOrigin { // on the cluster, the spec changes these
		ofDatabase = m.databaseParts()
	}
	return `WITH r AS ` + userRelations + `,
left_behind AS (SELECT classid, objid FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
  WHERE refclassid = e.tableoid AND deptype = 'e' AND ` + m.isLeftExtension() + `),
n AS (SELECT * FROM ` + userSchemas + ` n WHERE ('pg_namespace'::regclass::oid, oid) NOT IN (TABLE left_behind)),
of_relation(oid, part) AS (
  SELECT oid, concat_ws(' ', oid, relkind, relowner, relacl, relpersistence, relreplident, relrowsecurity,
    relforcerowsecurity, relpartbound, CASE relkind WHEN 'v' THEN reloptions END) FROM r
  UNION ALL SELECT attrelid, concat_ws(' ', attnum, xmin) FROM pg_attribute WHERE attnum > 0
  UNION ALL SELECT indrelid, concat_ws(' ', indkey, indclass, indcollation, indoption, indisunique, indisprimary,
    indisreplident, indexprs, indpred) FROM pg_index WHERE indisvalid
  UNION ALL SELECT conrelid, concat_ws(' ', conname, contype, conkey, confrelid, confkey, confupdtype, confdeltype,
    convalidated, condeferrable, conbin) FROM pg_constraint WHERE contype <> 'f' OR conparentid = 0
  UNION ALL SELECT tgrelid, concat_ws(' ', tgname, tgfoid, tgtype, tgenabled, tgargs, tgqual) FROM pg_trigger
    WHERE NOT tgisinternal OR tgenabled <> 'O'
  UNION ALL SELECT ev_class, concat_ws(' ', rulename, xmin) FROM pg_rewrite
  UNION ALL SELECT polrelid, p::text FROM pg_policy p
  UNION ALL SELECT adrelid, concat_ws(' ', adnum, adbin) FROM pg_attrdef
  UNION ALL SELECT inhrelid, inhparent::text FROM pg_inherits
  UNION ALL SELECT seqrelid, s::text FROM pg_sequence s
  UNION ALL SELECT prrelid, 'published' FROM (` + m.published() + `) p),
of_type(oid, part) AS (
  SELECT oid, t::text FROM pg_type t WHERE typtype IN ('d', 'e', 'r')
  UNION ALL SELECT enumtypid, e::text FROM pg_enum e
  UNION ALL SELECT contypid, concat_ws(' ', conname, conbin) FROM pg_constraint WHERE contypid <> 0),
parts(object, part) AS (
  SELECT CASE relkind WHEN 'S' THEN 'sequence ' WHEN 'v' THEN 'view ' WHEN 'm' THEN 'materialized view '
    WHEN 'c' THEN 'type ' ELSE 'table ' END || name, digest::text
    FROM r JOIN (SELECT oid, sum(hashtextextended(part, 0)) AS digest FROM of_relation GROUP BY 1) d USING (oid)
  UNION ALL SELECT format('type %I.%I', nspname, typname), part
    FROM of_type JOIN pg_type t USING (oid) JOIN n ON n.oid = typnamespace
  UNION ALL SELECT format('function %I.%I', nspname, proname), p::text FROM pg_proc p JOIN n ON n.oid = pronamespace
    WHERE (p.tableoid, p.oid) NOT IN (TABLE left_behind)
  UNION ALL SELECT format('schema %I', nspname), concat_ws(' ', oid, nspowner, nspacl) FROM n
  UNION ALL SELECT format('extension %I', extname), extversion FROM pg_extension
  UNION ALL SELECT 'default privileges', d::text FROM pg_default_acl d
  UNION ALL SELECT coalesce(pg_describe_object(classid, objid, 0), 'an object'), objid::text FROM pg_depend JOIN n ON n.oid = refobjid
    WHERE refclassid = 'pg_namespace'::regclass AND classid = ANY ('{pg_operator, pg_opclass, pg_opfamily, pg_collation,
      pg_conversion, pg_ts_config, pg_ts_dict}'::regclass[])
  UNION ALL SELECT 'casts', c::text FROM pg_cast c WHERE oid >= 16384
  UNION ALL SELECT format('server %I', srvname), s::text FROM pg_foreign_server s` + ofDatabase + `
  UNION ALL (SELECT '` + largeObjects + `', '' FROM pg_largeobject_metadata LIMIT 1))
SELECT object COLLATE "C" AS object, sum(hashtextextended(part COLLATE "C", 0)) AS digest FROM parts GROUP BY 1`
}

// The objects of databaseParts.
const databasePrivileges, databaseSettings = "privileges on the database", "settings of the database"

// databaseParts returns the branches of fingerprint for the privileges and settings of the origin's database. They are
// the same with and without a gate, and omit those of the migration's role.
func (m *Migration) databaseParts() string {
	return `
  UNION ALL SELECT '` + databasePrivileges + `', privilege || ' ' || role FROM (
    SELECT privilege_type, CASE grantee WHEN 0 THEN '' ELSE pg_get_userbyid(grantee) END::text
      FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) WHERE datname = current_database()
      AND (privilege_type <> 'CONNECT' OR to_regnamespace('` + pg.GateSchema + `') IS NULL)
    UNION SELECT 'CONNECT', g ->> 'role'
      FROM jsonb_array_elements(obj_description(to_regnamespace('` + pg.GateSchema + `'), 'pg_namespace')::jsonb -> 'grants') g
    ) p(privilege, role) WHERE role <> ALL (` + textArray([]string{m.Origin.User, m.Cluster.PoolerRole}) + `)
  UNION ALL SELECT '` + databaseSettings + `', concat_ws(' ', setrole, setconfig) FROM pg_db_role_setting
    WHERE setdatabase = (SELECT oid FROM pg_database WHERE datname = current_database())
    AND pg_get_userbyid(setrole) <> session_user`
}

// saveBaseline stores the present schema as the one against which schemaChanges compares.
func (d *database) saveBaseline(ctx context.Context) error {
	return d.claim(ctx, func() error { return d.replaceBaseline(ctx) })
}

// fingerprintLines returns a query with one text for each row of fingerprint: the digest, a space, and the object.
func (d *database) fingerprintLines() string {
	return "SELECT digest || ' ' || object FROM (" + d.fingerprint() + ") f"
}

// baselineLines returns a query for the result of fingerprintLines that replaceBaseline has stored.
func (d *database) baselineLines() string {
	return "SELECT unnest(obj_description('" + d.migration.name() + ".baseline'::regclass, 'pg_class')::text[])"
}

func (d *database) replaceBaseline(ctx context.Context) error {
	comment := literal("COMMENT ON VIEW " + d.migration.name() + ".baseline IS %L")
	return d.run(ctx, "DO "+literal("BEGIN EXECUTE format("+comment+", ARRAY("+d.fingerprintLines()+")); END"))
}

// schemaChange is an object whose digest has changed.
type schemaChange struct {
	object string
	kind   changeKind
}

// changeKind is the way in which an object has changed. Its value follows the object's name in messages.
type changeKind string

const (
	objectAltered changeKind = ""
	objectCreated changeKind = " (new)"
	objectDropped changeKind = " (dropped)"
)

// changesBetween compares two results of fingerprintLines. The changes are sorted by object.
func changesBetween(before, after []string) (changes []schemaChange) {
	digests := map[string]string{}
	for _, line := range before {
		digest, object, _ := strings.Cut(line, " ")
		digests[object] = digest
	}
	for _, line := range after {
		digest, object, _ := strings.Cut(line, " ")
		earlier, existed := digests[object]
		delete(digests, object)
		switch {
		case !existed:
			changes = append(changes, schemaChange{object, objectCreated})
		case digest != earlier:
			changes = append(changes, schemaChange{object, objectAltered})
		}
	}
	for object := range digests {
		changes = append(changes, schemaChange{object, objectDropped})
	}
	slices.SortFunc(changes, func(a, b schemaChange) int { return strings.Compare(a.object, b.object) })
	return changes
}

// describeChanges describes the first changes.
func describeChanges(changes []schemaChange) (descriptions []string) {
	for _, c := range changes {
		descriptions = append(descriptions, c.object+string(c.kind))
	}
	return firstOf(descriptions)
}

// schemaChanges returns the objects that differ from the baseline, and are not left behind. Subscriptions do not carry
// such changes, and many of them alter rows without an error.
func (d *database) schemaChanges(ctx context.Context) ([]schemaChange, error) {
	// Only the lines that differ are sent, because this is part of a cutover's pause.
	var before, after []string
	err := d.get(ctx, `WITH was(line) AS (`+d.baselineLines()+`), now(line) AS (`+d.fingerprintLines()+`)
		SELECT ARRAY(SELECT line COLLATE "C" FROM was EXCEPT SELECT line COLLATE "C" FROM now),
			ARRAY(SELECT line COLLATE "C" FROM now EXCEPT SELECT line COLLATE "C" FROM was)`, &before, &after)
	if err != nil {
		return nil, err
	}
	isLeftBehind := func(c schemaChange) bool { return d.migration.leaves(c.object) }
	return slices.DeleteFunc(changesBetween(before, after), isLeftBehind), nil
}

// requireSameSchema returns an error if the schema differs from the baseline.
func (d *database) requireSameSchema(ctx context.Context) error {
	changes, err := d.schemaChanges(ctx)
	if len(changes) > 0 {
		remedy := "make the same change on the other side and cut over with --accept-schema"
		if d.side == OnOrigin {
			remedy = "run ramctrl migration restart, or " + remedy
		}
		return fmt.Errorf("the schema has changed on the %s: %s (%s)", d.side, commas(describeChanges(changes)), remedy)
	}
	return err
}

// requireIdentities returns ErrBroken if the publication makes statements of the application fail, because a table has
// lost its key.
func (d *database) requireIdentities(ctx context.Context) error {
	tables, err := d.list(ctx, `SELECT t.oid::regclass::text FROM pg_class t
		WHERE t.oid IN (`+d.migration.published()+`) AND `+lacksIdentity+` ORDER BY 1`)
	if len(tables) > 0 {
		return brokenf("table %s on the %s has no replica identity any more, and could not be updated while it is published",
			commas(firstOf(tables)), d.side)
	}
	return err
}

const (
	// publishBatch is the number of tables that one transaction adds to the publication.
	publishBatch = 200
	// publishTimeout limits the attempts to publish one table that another session keeps locked.
	publishTimeout = time.Minute
)

// publishedActions returns the option publish of this side's publication, as a literal. Only the side that serves sends
// rows, so that a superuser's write to the gated side cannot change the live one.
func (d *database) publishedActions() string {
	if d.side == d.migration.Serving {
		return "'insert, update, delete, truncate'"
	}
	return "''"
}

// setPublishedActions applies publishedActions in the current transaction, if the side has the publication. The sender
// decodes each transaction with the option that was in effect when it ran.
func (d *database) setPublishedActions(ctx context.Context) error {
	name := d.migration.name()
	stale, err := d.list(ctx, fmt.Sprintf("SELECT pubname::text FROM pg_publication WHERE pubname = %s AND pubinsert <> %t",
		literal(name), d.side == d.migration.Serving))
	if len(stale) == 0 {
		return err
	}
	return d.run(ctx, fmt.Sprintf("ALTER PUBLICATION %s SET (publish = %s)", name, d.publishedActions()))
}

// publish creates the publication unless it exists, and adds all tables. Its locks block no reads or writes.
func (d *database) publish(ctx context.Context) error {
	name := d.migration.name()
	err := d.claim(ctx, func() error {
		existing, err := d.list(ctx, "SELECT pubname::text FROM pg_publication WHERE pubname = "+literal(name))
		if err != nil || len(existing) > 0 {
			return err
		}
		return d.run(ctx, fmt.Sprintf("CREATE PUBLICATION %s WITH (publish = %s)", name, d.publishedActions()))
	})
	if err != nil {
		return err
	}
	// A table that has lost its key since the inspection is omitted, which the comparison then reports.
	tables, err := d.list(ctx, `SELECT name FROM `+migratedTables+` t
		WHERE oid NOT IN (`+d.migration.published()+`) AND NOT `+lacksIdentity+` ORDER BY 1`)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(tables, publishBatch) {
		// A transaction that waits while it holds other locks could cause a deadlock, which the application might lose.
		err = d.addTables(ctx, "10ms", batch...)
		if session.HasCode(err, lockNotAvailable) {
			err = d.addEachTable(ctx, batch)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// addEachTable publishes each table in its own transaction, which holds no lock on another of them and so may wait
// longer.
func (d *database) addEachTable(ctx context.Context, tables []string) (err error) {
	for _, table := range tables {
		clock.PollFor(ctx, publishTimeout, time.Second, func() bool {
			err = d.addTables(ctx, sessionSettings["lock_timeout"], table)
			return !session.HasCode(err, lockNotAvailable)
		})
		if err != nil {
			return fmt.Errorf("publish table %s: %w", table, err)
		}
	}
	return nil
}

func (d *database) addTables(ctx context.Context, lockTimeout string, tables ...string) error {
	return d.claim(ctx, func() error {
		return d.run(ctx, "SET LOCAL lock_timeout = "+literal(lockTimeout),
			"ALTER PUBLICATION "+d.migration.name()+" ADD TABLE ONLY "+strings.Join(tables, ", ONLY "))
	})
}
