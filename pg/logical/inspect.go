package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/instance/session"
)

// Target describes the database that the cluster is to have.
type Target struct {
	Major int
	// Roles are the roles that the cluster has, or will have.
	Roles []string
	// Rights has the attributes, such as "BYPASSRLS", and the memberships, such as "IN ROLE readers", of each declared role.
	Rights map[string][]string
	// Create returns the CREATE DATABASE statement for a name, given the properties of the origin's database.
	Create func(name string, origin Properties) string
	// Declares reports whether the cluster will have a setting of a role or of the database.
	Declares func(pg.RoleSetting) bool
}

// Properties are those of the origin's database.
type Properties struct {
	Owner, Encoding, LCCollate, LCCtype string
	// ICULocale and BuiltinLocale are empty unless the database has that locale provider.
	ICULocale, BuiltinLocale string
	// Size includes the indexes.
	Size pg.Bytes
}

// Findings are the results of an inspection. Each ends with its remedy.
type Findings struct {
	Properties
	// Blockers prevent the migration. Warnings are differences that the operator must know of.
	Blockers, Warnings []string
}

func (f *Findings) block(format string, args ...any) {
	f.Blockers = append(f.Blockers, fmt.Sprintf(format, args...))
}

// err returns the blockers as an error, or nil if there are none.
func (f *Findings) err() error {
	if len(f.Blockers) == 0 {
		return nil
	}
	return errors.New(strings.Join(f.Blockers, "; "))
}

func (f *Findings) warn(format string, args ...any) {
	f.Warnings = append(f.Warnings, fmt.Sprintf(format, args...))
}

// Changes describes everything that the migration creates or changes on the origin.
func (m *Migration) Changes() []string {
	changes := []string{
		fmt.Sprintf("creates schema %[1]s, publication %[1]s and two slots %s* on the origin", m.name(), m.slotPrefix()),
		fmt.Sprintf("sets the text formats and timeouts of role %s in the origin's database", m.Origin.User),
		fmt.Sprintf("drops those slots if they retain more than %s of WAL", m.WALLimit.Human()),
		fmt.Sprintf("at the cutover, revokes CONNECT on the origin's database, and creates schema %s", pg.GateSchema),
	}
	if m.reverses() {
		reverse := fmt.Sprintf("creates subscription %s on the origin, which connects to the nodes for the way back", m.name())
		changes = slices.Insert(changes, 1, reverse)
	}
	return changes
}

// providerRoles matches the roles with which the providers of managed services, and ram itself, administer a server.
const providerRoles = `'^(rdsadmin|rdsrepladmin|rdstopmgr|rds_.*|cloudsql.*|azuresu|azure_.*|alloydb.*|neon_superuser|cloud_admin|ram_.*)$'`

// severity is the effect of a check's rows.
type severity int

const (
	blocks severity = iota
	// staysBehind blocks unless Migration.LeaveBehind has the object.
	staysBehind
	warns
)

// check finds the objects with one problem. Its query returns one text column, which replaces %s in the message.
type check struct {
	severity       severity
	query, message string
}

// isKeyless is true for a table t whose rows the subscriber finds by comparing all columns.
const isKeyless = `(t.relreplident = 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indisprimary AND indimmediate))`

// ownTypes is a query for the types that the database's clients can meet, and whose OIDs differ between the sides. The
// types of extensions, and those of tables, count only if a column has them.
const ownTypes = `SELECT format('%I.%I', nspname, typname) FROM pg_type t JOIN ` + userSchemas + ` n ON n.oid = typnamespace,
	(SELECT array_agg(DISTINCT atttypid) FROM pg_attribute JOIN ` + userRelations + ` r ON r.oid = attrelid) c(used)
	WHERE t.oid NOT IN (SELECT typarray FROM pg_type) AND (ARRAY[t.oid, typarray] && used
		OR typrelid NOT IN (SELECT oid FROM pg_class WHERE relkind <> 'c')
		AND t.oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_type'::regclass AND deptype IN ('e', 'i')))`

// HasOwnTypes reports whether the database has types whose OIDs differ between the sides. A client that has looked up
// one of those must reconnect after a cutover.
func (m *Migration) HasOwnTypes(ctx context.Context) (found bool, err error) {
	// A cutover requires the same schema on both sides, and this one is local.
	cluster, err := m.connect(ctx, OnCluster)
	if err != nil {
		return false, err
	}
	defer cluster.close()
	err = cluster.get(ctx, "SELECT EXISTS ("+ownTypes+")", &found)
	return found, err
}

// objectChecks are the known ways in which logical replication fails, loses rows or harms the application. They cannot
// be complete, so a cutover also needs a comparison.
//
// See https://www.postgresql.org/docs/current/logical-replication-restrictions.html.
var objectChecks = []check{
	{
		blocks, `SELECT name FROM ` + migratedTables + ` t WHERE ` + lacksIdentity,
		"the application's updates and deletes would fail on %s, for lack of a replica identity: add a primary key that is " +
			"not deferrable and use it as the identity, or run ALTER TABLE ... REPLICA IDENTITY FULL",
	},
	{
		// PostgreSQL 18 rejects such updates as a publisher. Earlier versions omit the column, which stops the subscriber.
		blocks, `SELECT DISTINCT name FROM ` + migratedTables + ` t JOIN pg_attribute ON attrelid = t.oid
			WHERE attgenerated <> '' AND NOT attisdropped AND (relreplident = 'f' OR EXISTS (SELECT FROM pg_index
				WHERE indrelid = t.oid AND attnum = ANY (indkey)
				AND CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END))`,
		"the replica identity of %s includes a generated column: use a key without one as the identity",
	},
	{
		blocks, `SELECT DISTINCT name FROM ` + migratedTables + ` t JOIN pg_index ON indrelid = t.oid
			JOIN pg_class i ON i.oid = indexrelid JOIN pg_am ON pg_am.oid = i.relam WHERE amname = 'hash' AND ` + isKeyless,
		"a subscriber can silently skip updates and deletes of %s, because of a hash index without a primary key: add a " +
			"primary key, or drop that index",
	},
	{
		blocks, `SELECT name FROM ` + migratedTables + ` t WHERE relrowsecurity AND relforcerowsecurity`,
		"row-level security would hide rows of %s, and stop replication: run ALTER TABLE ... NO FORCE ROW LEVEL SECURITY " +
			"for the time of the migration",
	},
	{
		blocks, `SELECT name FROM ` + migratedTables + ` t WHERE NOT (SELECT bool_and(has_table_privilege(relowner, t.oid, privilege))
			FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE', 'TRUNCATE']) privilege)`,
		"changes are applied as the owner, who lacks privileges on %s: run GRANT ALL ON ... TO the owner",
	},
	{
		blocks, `SELECT format('trigger %I of %s', tgname, name) FROM ` + migratedTables + ` t JOIN pg_trigger ON tgrelid = t.oid
			WHERE tgenabled IN ('A', 'R')`,
		"%s would also fire on the other side: run ALTER TABLE ... ENABLE TRIGGER, without ALWAYS or REPLICA",
	},
	{
		blocks, `SELECT format('subscription %I', subname) FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
			WHERE datname = current_database() AND subenabled AND NOT starts_with(subname, '` + pg.MigrationPrefix + `')`,
		"no gate stops the writes of %s: disable it, and create it in the cluster after the cutover",
	},
	{
		staysBehind, `SELECT 'unlogged table ' || name FROM ` + userRelations + ` t WHERE relkind = 'r' AND relpersistence = 'u'`,
		"%s would arrive empty: run ALTER TABLE ... SET LOGGED",
	},
	{
		staysBehind, `SELECT '` + largeObjects + `' FROM pg_largeobject_metadata LIMIT 1`,
		"%s are not replicated: store their contents in bytea columns",
	},
	{
		staysBehind, `SELECT format('user mapping %I on %I', usename, srvname) FROM pg_user_mappings`,
		"%s has options that only its user can read: create it in the cluster after the copy",
	},
	{
		staysBehind, `SELECT format('event trigger %I', evtname) FROM pg_event_trigger e WHERE NOT EXISTS (SELECT FROM pg_depend
			WHERE classid = e.tableoid AND objid = e.oid AND deptype = 'e')`,
		"%s is not copied, because it would run as a superuser: create it in the cluster after the cutover",
	},
	{
		warns, `SELECT name FROM ` + userRelations + ` t WHERE relkind = 'm' AND relispopulated`,
		"the contents of materialized view %s stay as they were at the copy: refresh it after the cutover",
	},
	{
		warns, ownTypes,
		"type %s gets another OID, which drivers look up once for each connection: ram's poolers disconnect their clients " +
			"at each cutover, so make sure that those reconnect, and restart the clients of any other pooler",
	},
	{
		// Its scheduler may be connected to any database of the server, and start jobs in this one.
		warns, `SELECT 'pg_cron' FROM pg_extension WHERE extname = 'pg_cron'
			UNION SELECT 'pg_cron' FROM pg_stat_activity WHERE application_name = ` + cronScheduler,
		"the jobs of %s stay on the origin, where no gate stops those of superusers: unschedule them before the cutover, " +
			"and schedule them in the cluster after it",
	},
	{
		warns, `SELECT format('publication %I', pubname) FROM pg_publication WHERE NOT starts_with(pubname, '` + pg.MigrationPrefix + `')
			UNION ALL SELECT format('slot %I', slot_name) FROM pg_replication_slots
			WHERE database = current_database() AND NOT starts_with(slot_name, '` + pg.MigrationSlotPrefix + `')`,
		"%s stays behind: declare it in the spec, and move its consumer after the cutover",
	},
	{
		warns, `SELECT name FROM ` + migratedTables + ` t WHERE reltablespace <> 0`,
		"%s arrives in the default tablespace: move it after the copy if it needs another",
	},
	{
		warns, `SELECT DISTINCT format('%s (lc_monetary = %L)', name, reset_val) FROM ` + migratedTables + ` t
			JOIN pg_attribute ON attrelid = t.oid, (SELECT reset_val FROM pg_settings WHERE name = 'lc_monetary') s
			WHERE atttypid IN ('money'::regtype, 'money[]'::regtype) AND reset_val !~ '^(C|POSIX)(\.|$)'`,
		"the type money in %s has no unit of its own: give the cluster's database the same lc_monetary",
	},
}

// rightChecks find the rights that the origin's user lacks. {user} stands for its name.
var rightChecks = []check{
	{
		blocks, `SELECT DISTINCT quote_ident(rolname) FROM pg_roles WHERE NOT rolsuper AND NOT pg_has_role(oid, 'USAGE') AND oid IN (
			SELECT relowner FROM ` + userRelations + ` r WHERE relkind IN ('r', 'p', 'S', 'm')
			UNION SELECT datdba FROM pg_database WHERE datname = current_database())`,
		"role {user} needs the rights of the owners: run GRANT %s TO {user}",
	},
	{
		blocks, `SELECT name FROM (SELECT name, relowner FROM ` + userRelations + ` r WHERE relkind IN ('r', 'p', 'S', 'm')
			UNION ALL SELECT 'the database', datdba FROM pg_database WHERE datname = current_database()) o
			JOIN pg_roles ON pg_roles.oid = relowner WHERE rolsuper AND NOT pg_has_role(relowner, 'USAGE')`,
		"a superuser owns %s, which only an owner can publish or gate: give it to an ordinary role with ALTER ... OWNER TO",
	},
	{
		blocks, `SELECT quote_ident(nspname) FROM ` + userSchemas + ` n WHERE NOT has_schema_privilege(oid, 'USAGE')
			AND oid IN (SELECT relnamespace FROM ` + userRelations + ` r)`,
		"role {user} cannot use every schema: run GRANT USAGE ON SCHEMA %s TO {user}",
	},
	{
		blocks, `SELECT quote_ident(datname) FROM pg_database WHERE datname = current_database()
			AND pg_has_role(datdba, 'USAGE') AND NOT has_database_privilege(oid, 'CREATE')`,
		"role {user} cannot create a publication: run GRANT CREATE ON DATABASE %s TO {user}",
	},
	{
		blocks, `SELECT name FROM unnest(ARRAY['lo_create(oid)', 'lo_unlink(oid)']) name WHERE NOT has_function_privilege(name, 'EXECUTE')`,
		"role {user} cannot write its markers to the WAL: run GRANT EXECUTE ON FUNCTION %s TO {user}",
	},
	{
		blocks, `SELECT 'pg_signal_backend' WHERE NOT pg_has_role('pg_signal_backend', 'USAGE')`,
		"role {user} cannot end the application's sessions at the cutover: run GRANT %s TO {user}",
	},
	{
		blocks, `SELECT quote_ident(rolname) FROM pg_roles WHERE rolcanlogin AND NOT rolsuper AND rolname <> session_user
			AND pg_has_role(rolname, session_user, 'USAGE') AND NOT (SELECT usesuper FROM pg_user WHERE usename = session_user)`,
		"no gate stops a member of role {user}: run REVOKE {user} FROM %s",
	},
}

// inspect checks the origin, and changes nothing. It returns an error if a query fails.
func (d *database) inspect(ctx context.Context, target Target) (f Findings, err error) {
	if d.major < pg.OldestKnownMajor || d.major > target.Major {
		f.block("the origin runs PostgreSQL %d, and a migration needs a version from %d to that of the cluster, which is %d",
			d.major, pg.OldestKnownMajor, target.Major)
		return f, nil
	}
	steps := []func(context.Context, Target, *Findings) error{
		d.inspectServer, d.inspectRights, d.inspectRoles, d.inspectRoleRights, d.inspectSettings, d.inspectVersions,
		func(ctx context.Context, _ Target, f *Findings) error { return d.inspectObjects(ctx, f) },
	}
	for _, step := range steps {
		if err := step(ctx, target, &f); err != nil {
			return f, err
		}
	}
	return f, nil
}

// runChecks adds one finding for each check that finds objects, or one for each object that needs consent.
func (d *database) runChecks(ctx context.Context, checks []check, f *Findings) error {
	for _, c := range checks {
		objects, err := d.list(ctx, "SELECT * FROM ("+c.query+") q ORDER BY 1")
		if err != nil {
			return err
		}
		message := func(objects ...string) string {
			// The names come last, because they may contain the placeholders.
			before, after, _ := strings.Cut(c.message, "%s")
			user := strings.NewReplacer("{user}", d.migration.Origin.User)
			return user.Replace(before) + commas(objects) + user.Replace(after)
		}
		switch {
		case len(objects) == 0:
		case c.severity == blocks:
			f.Blockers = append(f.Blockers, message(objects...))
		case c.severity == warns:
			f.Warnings = append(f.Warnings, message(objects...))
		default:
			for _, object := range objects {
				f.requireConsent(d.migration, object, message(object))
			}
		}
	}
	return nil
}

// requireConsent adds the finding for an object that cannot be migrated.
func (f *Findings) requireConsent(m *Migration, object, problem string) {
	if m.leaves(object) {
		f.warn("%s stays behind, as leave_behind declares", object)
		return
	}
	f.block("%s, or add %q to leave_behind", problem, object)
}

const propertiesQuery = `SELECT pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate::text, datctype::text,
	coalesce(CASE j->>'datlocprovider' WHEN 'i' THEN coalesce(j->>'datlocale', j->>'daticulocale') END, ''),
	coalesce(CASE j->>'datlocprovider' WHEN 'b' THEN j->>'datlocale' END, ''), pg_database_size(d.oid)
	FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()`

// slotsNeeded is the number of slots that the migration has on the origin at any time.
const slotsNeeded = 2

// idleSlotChecks concern the guard, which is idle between its advances. The setting is in seconds.
var idleSlotChecks = []check{
	{
		blocks, `SELECT current_setting(name) FROM pg_settings WHERE name = 'idle_replication_slot_timeout'
			AND setting::int BETWEEN 1 AND 59`,
		"the origin has idle_replication_slot_timeout = %s, which would invalidate a slot that is in use: raise it to at least 1min",
	},
	{
		warns, `SELECT current_setting(name) FROM pg_settings WHERE name = 'idle_replication_slot_timeout' AND setting::int >= 60`,
		"the origin has idle_replication_slot_timeout = %s, so a longer outage of this cluster requires a new copy",
	},
}

// inspectServer stores the properties of the origin's database in f, and checks the settings and the capacity of its
// server.
func (d *database) inspectServer(ctx context.Context, _ Target, f *Findings) error {
	p := &f.Properties
	err := d.get(ctx, propertiesQuery, &p.Owner, &p.Encoding, &p.LCCollate, &p.LCCtype, &p.ICULocale, &p.BuiltinLocale, &p.Size)
	if err != nil {
		return err
	}
	var isStandby, isUnlimited bool
	var level string
	var freeSlots, locks, relations int
	err = d.get(ctx, `SELECT pg_is_in_recovery(), current_setting('max_slot_wal_keep_size') = '-1', current_setting('wal_level'),
		current_setting('max_replication_slots')::int
			- (SELECT count(*) FROM pg_replication_slots WHERE NOT starts_with(slot_name, `+literal(d.migration.slotPrefix())+`)),
		current_setting('max_locks_per_transaction')::int
			* (current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int),
		(SELECT count(*) FROM `+userRelations+` r WHERE relkind IN ('r', 'p'))`,
		&isStandby, &isUnlimited, &level, &freeSlots, &locks, &relations)
	if err != nil {
		return err
	}
	// PostgreSQL stores the name as the client has sent it, and cannot convert it.
	if isASCII := len(d.name) == utf8.RuneCountInString(d.name); !isASCII && p.Encoding != "UTF8" && p.Encoding != "SQL_ASCII" {
		f.block("no statement in the encoding %s can name the origin's database: rename it to ASCII characters", p.Encoding)
	}
	if isStandby {
		f.block("the origin is a standby: set host to its primary")
	}
	const dynamicWALLevel = 19 // from this version on, the first logical slot raises the level
	if level != "logical" && (level != "replica" || d.major < dynamicWALLevel) {
		f.block("the origin has wal_level = %s: set it to logical (on RDS, rds.logical_replication = 1), and restart it", level)
	}
	if freeSlots < slotsNeeded {
		f.block("the origin has %d free replication slots, and the migration needs %d: raise max_replication_slots", freeSlots, slotsNeeded)
	}
	if relations > locks {
		f.block("pg_dump locks all %d tables, which could leave no locks for the application: raise max_locks_per_transaction",
			relations)
	}
	if isUnlimited {
		f.warn("max_slot_wal_keep_size is not set on the origin, so its disk can fill while this cluster is down or cannot " +
			"reach it: set it there")
	}
	if err := d.runChecks(ctx, idleSlotChecks, f); err != nil {
		return err
	}
	state, err := d.readGate(ctx)
	if state != nil && state.Migration != d.migration.ID {
		f.block("another migration has gated the origin: see the comment on its schema %s", pg.GateSchema)
	}
	return err
}

// reverseVersion is the first major version in which an ordinary role can create a subscription.
const reverseVersion = 16

// inspectRights checks that the migration's role on the origin may replicate, publish and gate the database, and
// subscribe for the way back.
func (d *database) inspectRights(ctx context.Context, _ Target, f *Findings) error {
	// The right to replicate has another name on some services, so it is tried.
	if conn, err := d.migration.Origin.connectReplication(ctx); err != nil {
		f.block("%v", err)
	} else {
		_ = conn.Close(ctx)
	}
	checks := slices.Clone(rightChecks)
	const orNoWayBack = ", or add reverse = false to migrate without one"
	switch {
	case !d.migration.reverses():
		f.warn("there is no way back after the cutover, because the origin block has reverse = false")
	case d.major < reverseVersion:
		f.block("there is no way back to PostgreSQL %d: upgrade the origin to version %d%s", d.major, reverseVersion, orNoWayBack)
	default:
		checks = append(checks, check{
			warns, `SELECT name FROM (VALUES ('log_statement', 'all'), ('log_min_duration_statement', '0'),
				('pg_stat_statements.track', 'all')) s(name, value) WHERE current_setting(name, true) = value`,
			"because of %s, the origin records the password with which it replicates from the cluster: change that setting" +
				orNoWayBack,
		}, check{
			blocks, `SELECT rolname FROM pg_roles WHERE rolname = 'pg_create_subscription' AND NOT pg_has_role(oid, 'USAGE')
				UNION SELECT quote_ident(pg_get_userbyid(relowner)) FROM ` + migratedTables + ` t
				WHERE pg_has_role(relowner, 'USAGE') AND NOT pg_has_role(relowner, 'SET')`,
			"role {user} lacks rights for the way back: run GRANT %s TO {user} WITH SET TRUE" + orNoWayBack,
		})
	}
	return d.runChecks(ctx, checks, f)
}

// referencedRoles is a query for the roles that own something in the database, or have privileges in it. PostgreSQL does
// not record the references to its first superuser.
const referencedRoles = `SELECT * FROM pg_roles WHERE rolname !~ '^pg_' AND (oid = 10 OR oid IN (SELECT refobjid
	FROM pg_shdepend, pg_database d WHERE refclassid = 'pg_authid'::regclass AND datname = current_database()
	AND (dbid = d.oid OR classid = 'pg_database'::regclass AND objid = d.oid)))`

// inspectRoles finds the roles that the database or its clients use, and that the cluster lacks. A missing
// administrative role does not block the migration: its objects go to the cluster's superuser. OID 10 is the bootstrap
// superuser.
func (d *database) inspectRoles(ctx context.Context, target Target, f *Findings) error {
	unknown := "rolname <> ALL (" + textArray(target.Roles) + ")"
	isAdministrative := "(rolsuper OR rolname = session_user OR rolname ~ " + providerRoles + ")"
	return d.runChecks(ctx, []check{
		{
			blocks, `SELECT quote_ident(rolname) FROM (` + referencedRoles + `) r WHERE ` + unknown + ` AND NOT ` + isAdministrative,
			"the database has objects or privileges of %s, which the cluster lacks: add a role block for each",
		},
		{
			blocks, `SELECT quote_ident(rolname) FROM pg_roles r WHERE ` + unknown + ` AND ` + isAdministrative + ` AND NOT rolsuper
				AND EXISTS (SELECT FROM pg_proc p WHERE proowner = r.oid AND prosecdef AND NOT EXISTS (SELECT FROM pg_depend
					WHERE (classid, objid, deptype) = ('pg_proc'::regclass, p.oid, 'e')))`,
			"the SECURITY DEFINER functions of %s would run as the cluster's superuser: add a role block for each",
		},
		{
			// The migration's user always has a privilege, which it needs only on the origin.
			warns, `SELECT quote_ident(rolname) FROM (` + referencedRoles + `) r WHERE ` + unknown + ` AND ` + isAdministrative +
				` AND oid <> 10 AND (rolname <> session_user OR oid IN (SELECT relowner FROM pg_class WHERE relkind IN ('r', 'p', 'm')))`,
			"the privileges of %s stay behind, and the cluster's superuser gets its objects: add a role block to keep them",
		},
		{
			warns, `SELECT quote_ident(rolname) FROM (` + referencedRoles + `) r WHERE rolname = '` + pg.Superuser + `' AND NOT rolsuper`,
			"role %s is a superuser in the cluster, but not on the origin: give its objects to an ordinary role, and do not " +
				"let applications use it",
		},
		{
			warns, `SELECT DISTINCT quote_ident(rolname) FROM pg_stat_activity JOIN pg_roles r ON r.oid = usesysid
				WHERE datname = current_database() AND ` + unknown + ` AND NOT ` + isAdministrative,
			"clients are connected as %s, and could not log in to the cluster: add a role block with the password",
		},
		{
			warns, unstoppableSessions,
			"no gate stops %s, so a cutover is rejected while it is connected: give it an ordinary role, or, if it is the " +
				"background worker of an extension, run GRANT pg_read_all_stats TO {user}",
		},
	}, f)
}

// inspectRoleRights warns of the attributes and memberships that a declared role has only on the origin.
func (d *database) inspectRoleRights(ctx context.Context, target Target, f *Findings) error {
	rights, err := rowsOf[struct{ Role, Right string }](ctx, d, `SELECT rolname::text, attribute
		FROM pg_roles, LATERAL (VALUES ('LOGIN', rolcanlogin), ('CREATEDB', rolcreatedb), ('CREATEROLE', rolcreaterole),
			('REPLICATION', rolreplication), ('BYPASSRLS', rolbypassrls)) a(attribute, has) WHERE has
		UNION SELECT pg_get_userbyid(member), 'IN ROLE ' || pg_get_userbyid(roleid) FROM pg_auth_members
			WHERE pg_get_userbyid(roleid) !~ `+providerRoles+` ORDER BY 1, 2`)
	var missing []string
	for _, r := range rights {
		if declared, isDeclared := target.Rights[r.Role]; isDeclared && !slices.Contains(declared, r.Right) {
			missing = append(missing, r.Role+" "+r.Right)
		}
	}
	if len(missing) > 0 {
		f.warn("these rights of roles stay behind: %s; add each to its role block", commas(missing))
	}
	return err
}

// inspectSettings warns of the settings of the database, and of the ordinary roles that the cluster has too, that the
// spec does not declare. The copy does not include them.
func (d *database) inspectSettings(ctx context.Context, target Target, f *Findings) error {
	type setting struct {
		Role       string
		InDatabase bool
		Name       string
	}
	settings, err := rowsOf[setting](ctx, d, `SELECT coalesce(rolname, ''), setdatabase <> 0, split_part(entry, '=', 1)
		FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) entry
		WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
		AND (setrole = 0 AND setdatabase <> 0 OR rolname = ANY (`+textArray(target.Roles)+`) AND rolname !~ `+providerRoles+`
			AND rolname <> session_user AND NOT rolsuper) ORDER BY 1, 2, 3`)
	var missing []string
	for _, s := range settings {
		want := pg.RoleSetting{Role: s.Role, Name: s.Name}
		if s.InDatabase {
			want.Database = d.migration.Cluster.Database
		}
		switch {
		case target.Declares(want):
		case s.Role == "":
			missing = append(missing, s.Name+" of the database")
		default:
			missing = append(missing, s.Name+" of role "+s.Role)
		}
	}
	if len(missing) > 0 {
		f.warn("these settings stay behind: %s; add each to the parameters of its block", commas(missing))
	}
	return err
}

// inspectVersions warns of the stored values that another major version may compute differently, and that no rehearsal
// can check, because the schema does not state how they were computed.
func (d *database) inspectVersions(ctx context.Context, target Target, f *Findings) error {
	if d.major == target.Major {
		return nil
	}
	return d.runChecks(ctx, []check{{
		warns, `SELECT format('%s.%I', name, attname) FROM ` + userRelations + ` t JOIN pg_attribute ON attrelid = t.oid
			WHERE atttypid IN (` + derived.TextSearchTypes + `)
			AND attgenerated = '' AND relkind IN ('r', 'p') AND NOT relispartition`,
		"column %s keeps the word stems of the origin's version, so a text search can miss its rows: compute it again " +
			"after the cutover",
	}}, f)
}

// inspectObjects checks the objects of either side.
func (d *database) inspectObjects(ctx context.Context, f *Findings) error {
	configurations := check{
		warns, `SELECT name FROM ` + storedRelations + ` r WHERE relkind = 'r' AND condition IS NOT NULL
			AND NOT ` + d.migration.isLeftExtension(),
		"the rows of %s belong to an extension, and are copied again at the cutover: adding or deleting one after it " +
			"prevents the way back",
	}
	owners := check{
		warns, `SELECT DISTINCT quote_ident(extname) FROM ` + storedRelations + ` r JOIN pg_roles o ON o.oid = relowner
			WHERE extname IS NOT NULL AND NOT rolsuper AND rolname !~ ` + providerRoles + ` AND NOT ` + d.migration.isLeftExtension(),
		"the cluster's superuser gets extension %s with its tables, which an ordinary role owns on the origin: grant that " +
			"role the privileges that it needs after the copy",
	}
	if err := d.runChecks(ctx, append(slices.Clone(objectChecks), configurations, owners), f); err != nil {
		return err
	}
	// The probes call functions of the application, which must not run as the cluster's superuser.
	if d.side != OnOrigin {
		return nil
	}
	type probe struct{ Object, Query string }
	// These problems show only when a statement is planned or run. The subscriber has an empty search_path too.
	for _, c := range []check{
		{
			blocks, `SELECT name, format('EXPLAIN SELECT DISTINCT * FROM ONLY %s', name) FROM ` + migratedTables + ` t WHERE ` + isKeyless,
			"a subscriber cannot find the rows of %s, which has no primary key (%v): add one",
		},
		{
			blocks, `SELECT format('constraint %I of %s', conname, name),
				format('SELECT count(%s) FROM (TABLE ONLY %s LIMIT 100) t', pg_get_expr(conbin, conrelid), name)
				FROM ` + migratedTables + ` t JOIN pg_constraint c ON conrelid = t.oid
				WHERE contype = 'c' AND convalidated AND EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid
					AND refclassid = 'pg_proc'::regclass)`,
			"%s fails without a search_path (%v): run ALTER FUNCTION ... SET search_path for its function",
		},
	} {
		probes, err := rowsOf[probe](ctx, d, c.query+" ORDER BY 1")
		if err != nil {
			return err
		}
		for _, p := range probes {
			// A transaction that has run a query cannot become writable, and the rollback undoes any setting.
			err := d.PgConn().Exec(ctx, "BEGIN READ ONLY; SELECT 1; "+p.Query).Close()
			if err := d.run(ctx, "ROLLBACK"); err != nil {
				return err
			}
			switch {
			case session.HasCode(err, undefinedFunction, undefinedTable, undefinedObject):
				f.block(c.message, p.Object, err)
			case err != nil && len(f.Blockers) == 0: // a missing right explains the error
				return d.wrap(fmt.Errorf("check %s: %w", p.Object, err))
			}
		}
	}
	return nil
}
