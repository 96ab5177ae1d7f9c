package objects

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// omission lists the objects that have a property which is not imported.
type omission struct {
	Property string
	Count    int
	Examples []string
}

// omissionQuery returns the query for the omissions that a subquery yields as pairs of a property and an object.
func omissionQuery(into *[]omission, pairs string) []Query {
	return []Query{{Into: into, SQL: `SELECT property, count(*), (array_agg(object ORDER BY object))[:5] AS examples
		FROM (SELECT DISTINCT * FROM (` + pairs + `) p) pairs(property, object) GROUP BY 1 ORDER BY 1`}}
}

const serverOmissions = `SELECT 'the privileges on tablespaces'::text, spcname::text FROM pg_tablespace WHERE spcacl IS NOT NULL
	UNION ALL SELECT 'the parameters of ALTER ROLE ALL', split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting
		WHERE setrole = 0 AND setdatabase = 0
	UNION ALL SELECT 'the template flags of databases', datname FROM pg_database
		WHERE datistemplate AND datname NOT IN ('template0', 'template1')
	UNION ALL SELECT 'the ICU rules of databases', datname FROM pg_database d WHERE to_jsonb(d)->>'daticurules' IS NOT NULL
	UNION ALL SELECT 'the subscriptions', subname FROM pg_subscription`

// parameterOmissions requires PostgreSQL 15.
const parameterOmissions = ` UNION ALL SELECT 'the privileges on parameters', parname FROM pg_parameter_acl`

// databaseOmissions finds the ACLs that no block covers, unless they are as initdb or an extension's script left them.
// pg_init_privs does not cover information_schema.
const databaseOmissions = `WITH members AS (SELECT classid, objid FROM pg_depend WHERE deptype = 'e'),
	unmanaged AS (SELECT oid FROM pg_namespace n WHERE nspname = 'pg_catalog' OR (n.tableoid, n.oid) IN (TABLE members)),
	acls(classid, objid, objsubid, acl) AS (
		SELECT 'pg_class'::regclass::oid, attrelid, attnum::int, attacl FROM pg_attribute WHERE NOT attisdropped
		UNION ALL SELECT tableoid, oid, 0, relacl FROM pg_class
			WHERE relnamespace IN (TABLE unmanaged) OR (tableoid, oid) IN (TABLE members)
		UNION ALL SELECT tableoid, oid, 0, proacl FROM pg_proc
			WHERE pronamespace IN (TABLE unmanaged) OR (tableoid, oid) IN (TABLE members)
		UNION ALL SELECT tableoid, oid, 0, nspacl FROM pg_namespace WHERE oid IN (TABLE unmanaged)
		UNION ALL SELECT tableoid, oid, 0, typacl FROM pg_type
		UNION ALL SELECT tableoid, oid, 0, lanacl FROM pg_language
		UNION ALL SELECT tableoid, oid, 0, fdwacl FROM pg_foreign_data_wrapper
		UNION ALL SELECT tableoid, oid, 0, srvacl FROM pg_foreign_server
		UNION ALL SELECT 'pg_largeobject'::regclass::oid, oid, 0, lomacl FROM pg_largeobject_metadata)
	SELECT 'the privileges on these objects'::text, pg_describe_object(classid, objid, a.objsubid)
		FROM acls a LEFT JOIN pg_init_privs i ON (classoid, objoid, i.objsubid) = (classid, objid, a.objsubid)
		WHERE acl IS NOT NULL AND acl IS DISTINCT FROM initprivs
	UNION ALL SELECT 'default privileges', pg_describe_object(tableoid, oid, 0) FROM pg_default_acl
	UNION ALL SELECT 'the owners of publications', pubname FROM pg_publication WHERE pubowner <> 10`

// noteOmissions notes the privileges and settings for which there is no kind of block.
func (im *importer) noteOmissions(read Reader) error {
	im.note("passwords, comments, security labels, the versions of extensions, the bootstrap superuser, and the databases " +
		"postgres and template1 are never imported")
	if im.c.Postgres.Version < 15 {
		im.note("the default privilege of PUBLIC to create objects in the schema public is omitted; PostgreSQL 15 and " +
			"later do not grant it")
	}
	if err := im.noteParameters(read); err != nil {
		return err
	}
	note := func(database, prefix, pairs string) error {
		var omissions []omission
		if err := read(database, omissionQuery(&omissions, pairs)); err != nil {
			return err
		}
		for _, o := range omissions {
			if more := o.Count - len(o.Examples); more > 0 {
				o.Examples = append(o.Examples, fmt.Sprintf("and %d more", more))
			}
			im.note("%s%s are omitted: %s", prefix, o.Property, strings.Join(o.Examples, "; "))
		}
		return nil
	}
	pairs := serverOmissions
	if im.c.Postgres.Version >= 15 {
		pairs += parameterOmissions
	}
	if err := note("", "", pairs); err != nil {
		return err
	}
	for _, db := range im.c.Databases {
		if have := im.catalog.Contents[db.Name]; have == nil || have.Error != "" {
			continue // importer.contents has noted that
		}
		if err := note(db.Name, spec.DatabasePath(db.Name)+": ", databaseOmissions); err != nil {
			return err
		}
	}
	return nil
}

// sessionDefaults returns the parameters of the server that a session could change, or that load a library. It lists
// those that differ from the built-in values, and those for which ram may have another value. The files and the command
// line are read because the settings of this session hide the server's.
const sessionDefaults = `SELECT s.name, value FROM pg_settings s
	LEFT JOIN pg_file_settings f ON lower(f.name) = lower(s.name) AND applied,
	substring(pg_read_file('postmaster.opts'), '(?i)"(?:-c|--)?' || replace(s.name, '_', '[-_]') || '=([^"]*)"') option,
	coalesce(option, f.setting, CASE source WHEN 'environment variable' THEN reset_val END, boot_val) value
	WHERE (context IN ('user', 'superuser') OR s.name LIKE '%preload_libraries') AND lower(value) <> lower(boot_val)
		OR s.name IN ('TimeZone', 'default_text_search_config', 'lc_monetary', 'lc_numeric', 'lc_time')
	UNION SELECT name, setting FROM pg_file_settings
		WHERE applied AND lower(name) NOT IN (SELECT lower(name) FROM pg_settings)
	ORDER BY 1`

// noteParameters notes the server's parameters that every database inherits, such as the time zone.
func (im *importer) noteParameters(read Reader) error {
	var parameters []struct{ Name, Value string }
	if err := read("", []Query{{Into: &parameters, SQL: sessionDefaults}}); err != nil {
		return err
	}
	var listed []string
	for _, p := range parameters {
		if spec.LooksSecret(strings.ToLower(p.Name), p.Value) {
			listed = append(listed, p.Name)
			continue
		}
		listed = append(listed, fmt.Sprintf("%s = %q", p.Name, p.Value))
	}
	im.note("the server's configuration is omitted; compare these values with parameters in the postgres block: %s",
		strings.Join(listed, "; "))
	return nil
}

// noteTemplate notes the defaults of a database that a client creates, unless a new cluster has the same.
func (im *importer) noteTemplate() {
	t, exists := find(im.catalog.Databases, "template1", "")
	if !exists {
		return
	}
	found := fmt.Sprintf("the encoding %s, lc_collate %q and lc_ctype %q", t.Encoding, t.LCCollate, t.LCCtype)
	if t.ICULocale != "" {
		found += fmt.Sprintf(", with icu_locale %q", t.ICULocale)
	}
	if t.BuiltinLocale != "" {
		found += fmt.Sprintf(", with builtin_locale %q", t.BuiltinLocale)
	}
	im.note("a database that a client creates on this server has %s; in a new cluster it has UTF8, and the locale of "+
		"the postgres block", found)
}

// noteRoles notes the roles and the memberships that no block has, except those of PostgreSQL's predefined roles.
func (im *importer) noteRoles() {
	isPredefined := func(role string) bool { return strings.HasPrefix(role, "pg_") }
	hasBlock := func(role string) bool {
		return slices.ContainsFunc(im.c.Roles, func(r spec.Role) bool { return r.Name == role })
	}
	for _, r := range im.catalog.Roles {
		switch {
		case hasBlock(r.Name), isPredefined(r.Name):
		case r.Name != im.superuser:
			im.note("%s is omitted, because ram reserves that name; unless ram has created the role, rename it",
				spec.RolePath(r.Name))
		case r.Name != pg.Superuser:
			im.note("%s is omitted, because it is the bootstrap superuser, which a new cluster names %s",
				spec.RolePath(r.Name), pg.Superuser)
		}
	}
	for _, m := range im.catalog.Memberships {
		if isPredefined(m.Member) && isPredefined(m.Role) {
			continue
		}
		if !hasBlock(m.Member) || im.reference(m.Role) == "" {
			im.note("the membership of %s in %s is omitted, because no block can declare both roles", m.Member, m.Role)
		}
	}
}
