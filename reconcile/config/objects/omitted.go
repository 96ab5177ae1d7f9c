package objects

import (
	"fmt"
	"strings"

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
	im.note("passwords, the versions of extensions, the bootstrap superuser, and the databases postgres and template1 " +
		"are never imported")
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
