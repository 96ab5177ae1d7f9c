package logical

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// A sample has up to sampleRows rows, from about sampleSize of blocks throughout the table.
	sampleRows = 5000
	sampleSize = 2 * pg.MB
)

// computingTables is a query for the OIDs of the tables whose rows a server passes to functions when it restores them: for
// generated columns, checks, indexes, partition keys, or materialized views.
const computingTables = `SELECT oid FROM pg_class c WHERE relchecks > 0
	OR EXISTS (SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
		WHERE attrelid = c.oid AND (attgenerated <> '' OR typtype = 'd'))
	OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indexprs IS NOT NULL OR indpred IS NOT NULL))
	OR relispartition AND EXISTS (SELECT FROM pg_partitioned_table WHERE partexprs IS NOT NULL)
	OR EXISTS (SELECT FROM pg_class WHERE relkind = 'm' AND relispopulated)`

// dropUnvalidated is a query for the statements that drop the checks which older rows may violate. A copy adds them after
// the rows. Those of extensions stay, because no dump has them.
const dropUnvalidated = `SELECT CASE conrelid WHEN 0 THEN format('ALTER DOMAIN %s', contypid::regtype)
		ELSE format('ALTER TABLE %s', conrelid::regclass) END || format(' DROP CONSTRAINT IF EXISTS %I', conname)
	FROM pg_constraint WHERE contype IN ('c', 'n') AND NOT convalidated AND coninhcount = 0 AND NOT EXISTS (SELECT FROM pg_depend
		WHERE deptype = 'e' AND (classid, objid) IN (('pg_class'::regclass, conrelid), ('pg_type'::regclass, contypid)))`

// equipRole returns a query for the statements that let a role use all restored objects. The role also takes over those of
// superusers, because the refresh of a view and a SECURITY DEFINER function run as their owner.
func equipRole(role string) string {
	return `WITH superusers AS (SELECT oid FROM pg_roles WHERE rolsuper)
		SELECT format('GRANT %I TO ` + role + `', rolname) FROM pg_roles
			WHERE oid >= 16384 AND NOT rolsuper AND rolname <> '` + role + `'
		UNION ALL SELECT format('GRANT ALL ON %s %I TO ` + role + `', objects, nspname) FROM ` + userSchemas + ` n,
			unnest('{SCHEMA, ALL TABLES IN SCHEMA, ALL SEQUENCES IN SCHEMA}'::text[]) objects
		UNION ALL SELECT format('ALTER TABLE %s OWNER TO ` + role + `', name) FROM ` + userRelations + ` r
			WHERE relkind IN ('r', 'p', 'v', 'm') AND relowner IN (TABLE superusers)
		UNION ALL SELECT format('ALTER ROUTINE %s OWNER TO ` + role + `', p.oid::regprocedure)
			FROM pg_proc p JOIN pg_language l ON l.oid = prolang
			WHERE p.oid >= 16384 AND lanpltrusted AND proowner IN (TABLE superusers) AND NOT EXISTS (SELECT FROM pg_depend
				WHERE classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e')`
}

// connectUnprivileged prepares the restored database of a temporary server for rows, and logs in to it as a new role that
// is no superuser. The origin's functions run in that session, and could undo a SET ROLE.
func (m *Migration) connectUnprivileged(ctx context.Context, login session.Config) (*database, error) {
	conn, err := login.ConnectTo(ctx, m.name())
	if err != nil {
		return nil, err
	}
	admin := &database{Conn: conn, migration: m, side: onScratch}
	defer admin.close()
	role := m.name() + "_rehearsal"
	// Triggers, rules and foreign keys do not act during a copy.
	err = admin.run(ctx, "CREATE ROLE "+role+" LOGIN BYPASSRLS", "ALTER ROLE "+role+" SET session_replication_role = replica")
	if err != nil {
		return nil, err
	}
	if err := inOrder(ctx, admin.generated(dropUnvalidated), admin.generated(equipRole(role))); err != nil {
		return nil, err
	}
	config, err := login.ConnConfig(role, m.name())
	if err != nil {
		return nil, err
	}
	// Some of the usual settings need a superuser.
	config.RuntimeParams = map[string]string{"search_path": "pg_catalog", "client_encoding": "UTF8"}
	if conn, err = pgx.ConnectConfig(ctx, config); err != nil {
		return nil, err
	}
	return m.prepare(ctx, conn, onScratch, m.name())
}

// rehearsal tries rows of the origin in a temporary server that has its schema. That shows the results of the schema's
// functions under the new version, which no list of known changes could.
type rehearsal struct {
	*Migration
	reader, scratch *database
	findings        *Findings
}

// run adds to the findings. An error means that the rehearsal itself has failed.
func (r *rehearsal) run(ctx context.Context) (err error) {
	if r.reader, err = r.connect(ctx, OnOrigin); err != nil {
		return err
	}
	defer func() { r.reader.close() }()
	relations, restored, err := onBoth(r.reader, r.scratch, func(d *database) ([]relation, error) { return d.relations(ctx) })
	if err != nil {
		return err
	}
	computing, err := rowsOf[struct{ OID uint32 }](ctx, r.reader, computingTables)
	if err != nil {
		return err
	}
	markConfigurations(relations, restored)
	others := byName(restored)
	// A copy begins with the tables of extensions too.
	for _, table := range relations {
		if table.Extension != "" && !r.isLeftBehind(table) {
			if err := r.checkMember(ctx, table, others[table.qualified()]); err != nil {
				return err
			}
		}
	}
	for _, table := range relations {
		_, exists := others[table.qualified()]
		// Another finding names a table that is missing or unreadable.
		canTry := exists && table.IsReadable
		computes := slices.Contains(computing, struct{ OID uint32 }{table.OID})
		if table.isReplicated() && computes && canTry {
			if err := r.trySample(ctx, table); err != nil {
				return err
			}
		}
	}
	return r.refreshViews(ctx)
}

// checkMember compares a relation that belongs to an extension with other, which the extension's script has created in
// the temporary server. other is zero if there is none. pg_dump omits such relations.
func (r *rehearsal) checkMember(ctx context.Context, member, other relation) error {
	switch {
	case other.OID == 0:
		r.findings.requireConsent(r.Migration, member.String(), fmt.Sprintf(
			"%s would be lost, because it belongs to extension %s, which does not create it: run ALTER EXTENSION %s DROP %s %s",
			member, member.Extension, member.Extension, strings.ToUpper(string(member.Kind)), member.Label))
		return nil
	case !member.IsReadable:
		r.findings.requireConsent(r.Migration, member.String(), fmt.Sprintf(
			"role %s cannot read all of %s, which belongs to extension %s: grant it SELECT on that, and USAGE on its schema",
			r.Origin.User, member, member.Extension))
		return nil
	case member.Kind != kindTable:
		return nil
	}
	isEqual := slices.Equal(member.Columns, other.Columns) && slices.Equal(member.Types, other.Types)
	if member.IsConfiguration {
		isCopied, err := r.try(ctx, member, func() error { return copyConfiguration(ctx, r.reader, r.scratch, member) })
		if !isCopied {
			return err
		}
		if isEqual && member.Condition == "" {
			return nil // it is copied whole, and may have changed since
		}
	}
	if isEqual {
		want, have, err := readDigests(ctx, r.reader, r.scratch, digesterOf(member, r.reader, r.scratch))
		if err != nil || want == have {
			return err
		}
	}
	r.findings.requireConsent(r.Migration, member.rowsName(), fmt.Sprintf(
		"%s would differ, because extension %s creates its own rows: give the origin the cluster's version of the "+
			"extension, and undo any changes to those rows", member, member.Extension))
	return nil
}

// try runs work, which loads rows of a table, in a transaction of the temporary server. It reports whether that has
// succeeded. If the server rejects a row, that is a finding and no error.
func (r *rehearsal) try(ctx context.Context, table relation, work func() error) (bool, error) {
	failure := r.scratch.transaction(ctx, "BEGIN", work)
	if !isRejection(failure) {
		return failure == nil, failure
	}
	r.reject(table.String(), failure)
	r.reader.close() // it may have been interrupted
	var err error
	r.reader, err = r.connect(ctx, OnOrigin)
	return false, err
}

func (r *rehearsal) reject(object string, failure error) {
	remedy := "change the rows, or the object that rejects them, on the origin"
	if session.HasCode(failure, undefinedFunction, undefinedTable, undefinedObject) {
		remedy = "run ALTER FUNCTION ... SET search_path for the function that uses this name"
	}
	r.findings.block("the rows of %s cannot be restored in PostgreSQL %d (%v): %s", object, r.scratch.major, failure, remedy)
}

// trySample restores some rows of a table, and compares their generated columns with the values that the origin has stored.
func (r *rehearsal) trySample(ctx context.Context, table relation) error {
	const sample = "pg_temp.sample"
	name, columns := table.qualified(), columnList("", table.Columns)
	percent := 100 * min(float64(sampleSize)/float64(table.Size+1), 1)
	generated := digester{relation: table}
	generated.Columns = table.Generated
	var stored, computed columnDigests
	load := func(ctx context.Context) error {
		query := fmt.Sprintf("SELECT %s FROM ONLY %s TABLESAMPLE SYSTEM (%g) LIMIT %d", columns, name, percent, sampleRows)
		return transfer(ctx, r.reader, r.scratch, query, sample)
	}
	compare := func(ctx context.Context) (err error) {
		if stored, err = r.scratch.readColumns(ctx, generated, sample, allRows); err != nil {
			return err
		}
		computed, err = r.scratch.readColumns(ctx, generated, name, allRows)
		return err
	}
	isRestored, err := r.try(ctx, table, func() error {
		return inOrder(ctx,
			r.scratch.statement(fmt.Sprintf("CREATE TEMPORARY TABLE sample ON COMMIT DROP AS SELECT %s FROM ONLY %s WITH NO DATA",
				columns, name)),
			load,
			r.scratch.statement(fmt.Sprintf("INSERT INTO %s OVERRIDING SYSTEM VALUE SELECT %s FROM %s",
				copyTarget(name, table.writable()), columnList("", table.writable()), sample)),
			compare)
	})
	if !isRestored || r.leaves(table.rowsName()) {
		return err
	}
	for _, column := range generated.differingColumns(stored, computed) {
		r.findings.requireConsent(r.Migration, table.columnName(column), fmt.Sprintf(
			"PostgreSQL %d computes other values for generated column %s.%s than the origin has stored, and a copy gets the "+
				"new ones: check that the application accepts them", r.scratch.major, table.Label, column))
	}
	return nil
}

// refreshViews refreshes the materialized views from the samples. Only an unknown name is a finding, because any other
// error may come from the rows that the samples lack.
func (r *rehearsal) refreshViews(ctx context.Context) error {
	views, err := r.reader.list(ctx, "SELECT name FROM "+userRelations+" r WHERE relkind = 'm' AND relispopulated ORDER BY oid")
	if err != nil {
		return err
	}
	restored, err := r.scratch.list(ctx, "SELECT name FROM "+userRelations+" r WHERE relkind = 'm'")
	if err != nil {
		return err
	}
	for _, view := range views {
		if !slices.Contains(restored, view) {
			continue
		}
		err := r.scratch.run(ctx, "SET statement_timeout = '2s'", "REFRESH MATERIALIZED VIEW "+view)
		switch {
		case session.HasCode(err, undefinedFunction, undefinedTable, undefinedObject):
			r.reject("materialized view "+view, err)
		case err != nil && !isRejection(err):
			return err
		}
	}
	return nil
}
