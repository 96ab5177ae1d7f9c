package extension

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// member is an object of a kind that has privileges. All names are quoted where SQL requires it.
type member struct {
	// Catalog and OID identify the object until it is dropped.
	Catalog, OID uint32
	// Kind is its keyword in GRANT. Name is qualified, and has the argument types of a routine.
	Kind, Name string
	Owner      string
	// Columns has the names of a relation's columns in the order of their numbers. A dropped column has an empty name.
	Columns []string
	// Current and Initial are its privileges, including those on its columns.
	Current, Initial []privilege
}

// privilege is one privilege of one role. A privilege with the grant option is two values, one with and one without
// IsOption.
type privilege struct {
	// Grantor and Grantee are empty for the owner of the object. Grantee may be PUBLIC.
	Grantor, Grantee string
	// Type is a keyword such as SELECT.
	Type string
	// Column is the number of a column, or zero for the whole object.
	Column   int
	IsOption bool
	// IsForUser is set if the grantee is neither the owner, PUBLIC nor a predefined role.
	IsForUser bool
}

// membersQuery lists the members of the extension $1, and the objects with the catalogs $2 and the OIDs $3. Sequences
// come last, because they follow the owner of their table. Types that are part of another object have neither an owner
// nor privileges of their own.
//
// Before PostgreSQL 17, pg_init_privs keeps former owners and dropped roles. The grantor of an initial privilege
// therefore stands for the owner.
const membersQuery = `WITH wanted(catalog, id) AS (
  SELECT classid, objid FROM pg_depend JOIN pg_extension e ON e.oid = refobjid
  WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e' AND extname = $1
  UNION SELECT * FROM unnest($2::oid[], $3::oid[])
), members(catalog, id, kind, code, owner, acl) AS (
  SELECT tableoid, oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END,
    relowner, relacl FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S')
  UNION ALL SELECT tableoid, oid, 'ROUTINE', 'f', proowner, proacl FROM pg_proc
  UNION ALL SELECT tableoid, oid, 'TYPE', 'T', typowner, typacl FROM pg_type t
    WHERE NOT EXISTS (SELECT FROM pg_depend WHERE classid = t.tableoid AND objid = t.oid AND deptype = 'i')
  UNION ALL SELECT tableoid, oid, 'SCHEMA', 'n', nspowner, nspacl FROM pg_namespace
  UNION ALL SELECT tableoid, oid, 'LANGUAGE', 'l', lanowner, lanacl FROM pg_language
  UNION ALL SELECT tableoid, oid, 'FOREIGN DATA WRAPPER', 'F', fdwowner, fdwacl FROM pg_foreign_data_wrapper
  UNION ALL SELECT tableoid, oid, 'FOREIGN SERVER', 'S', srvowner, srvacl FROM pg_foreign_server
)
SELECT catalog, id, kind, (pg_identify_object(catalog, id, 0)).identity, owner::regrole::text,
  ARRAY(SELECT CASE WHEN attisdropped THEN '' ELSE quote_ident(attname) END FROM pg_attribute
    WHERE kind = 'TABLE' AND attrelid = id AND attnum > 0 ORDER BY attnum),
  current, initial
FROM wanted JOIN members USING (catalog, id), LATERAL (
  SELECT coalesce(json_agg(privilege) FILTER (WHERE NOT is_initial), '[]'),
    coalesce(json_agg(privilege) FILTER (WHERE is_initial), '[]')
  FROM (
    SELECT false, 0, coalesce(acl, acldefault(code::"char", owner))
    UNION ALL SELECT true, 0, coalesce(
      (SELECT initprivs FROM pg_init_privs WHERE (objoid, classoid, objsubid) = (id, catalog, 0)),
      acldefault(code::"char", owner))
    UNION ALL SELECT false, attnum, attacl FROM pg_attribute
      WHERE kind = 'TABLE' AND attrelid = id AND attnum > 0 AND NOT attisdropped
    UNION ALL SELECT true, objsubid, initprivs FROM pg_init_privs WHERE (objoid, classoid) = (id, catalog) AND objsubid > 0
  ) lists(is_initial, number, list),
  aclexplode(CASE WHEN cardinality(list) > 0 THEN list END),
  LATERAL (SELECT grantee = owner OR is_initial AND grantee = grantor) o(is_owner),
  LATERAL (SELECT false UNION SELECT is_grantable) options(is_option),
  json_build_object('Type', privilege_type, 'Column', number, 'IsOption', is_option,
    'Grantor', CASE WHEN is_initial OR grantor = owner THEN '' ELSE grantor::regrole::text END,
    'Grantee', CASE WHEN is_owner THEN '' WHEN grantee = 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
    'IsForUser', grantee >= 16384 AND NOT is_owner) privilege
  WHERE is_owner OR grantee = 0 OR grantee IN (SELECT oid FROM pg_roles)
) privileges(current, initial)
ORDER BY kind = 'SEQUENCE', kind, 4`

// readMembers returns the members of an extension, and those of former that still exist. A script can move a member to
// another extension.
func readMembers(ctx context.Context, conn *pgx.Conn, extension string, former []member) ([]member, error) {
	var catalogs, oids []uint32
	for _, m := range former {
		catalogs = append(catalogs, m.Catalog)
		oids = append(oids, m.OID)
	}
	rows, _ := conn.Query(ctx, membersQuery, extension, catalogs, oids) // CollectRows returns the error
	members, err := pgx.CollectRows(rows, pgx.RowToStructByPos[member])
	if err != nil {
		return nil, fmt.Errorf("read the privileges on the objects of extension %s: %w", extension, err)
	}
	return members, nil
}

// is reports whether two values describe the same object, which may have been renamed.
func (m member) is(other member) bool { return m.Catalog == other.Catalog && m.OID == other.OID }

func (m member) hasNameOf(other member) bool { return m.Kind == other.Kind && m.Name == other.Name }

func (m member) hasManualChanges() bool {
	return len(without(m.Current, m.Initial)) > 0 || len(without(m.Initial, m.Current)) > 0
}

// signature splits the name of a routine at the parenthesis before its argument types. The types end with a comma.
func (m member) signature() (name, arguments string) {
	isQuoted := false
	for i, c := range m.Name {
		if c == '"' {
			isQuoted = !isQuoted
		}
		if c == '(' && !isQuoted {
			return m.Name[:i], strings.TrimPrefix(strings.TrimSuffix(m.Name[i+1:], ")")+",", ",")
		}
	}
	return m.Name, ""
}

// predecessor returns the element of before whose successor m is. m is an element of after. found is false for a new
// object.
func (m member) predecessor(before, after []member) (old member, found bool) {
	if i := slices.IndexFunc(before, m.is); i >= 0 {
		return before[i], true
	}
	if i := slices.IndexFunc(before, m.hasNameOf); i >= 0 {
		return before[i], true
	}
	// A routine may have been replaced with one that has other arguments, as pg_stat_statements_reset was twice.
	removed, added := m.overloads(before, after), m.overloads(after, before)
	if len(removed) == 1 && len(added) == 1 {
		return removed[0], true
	}
	// Among several, the predecessor is the one with the most arguments to which m only adds further ones.
	_, arguments := m.signature()
	for _, candidate := range removed {
		_, prefix := candidate.signature()
		if strings.HasPrefix(arguments, prefix) && len(candidate.Name) > len(old.Name) {
			old, found = candidate, true
		}
	}
	return old, found
}

// overloads returns the elements of list that have the name of m with any arguments, except those that are in others.
func (m member) overloads(list, others []member) (found []member) {
	name, _ := m.signature()
	for _, candidate := range list {
		if other, _ := candidate.signature(); candidate.Kind != m.Kind || other != name {
			continue
		}
		if !slices.ContainsFunc(others, candidate.is) && !slices.ContainsFunc(others, candidate.hasNameOf) {
			found = append(found, candidate)
		}
	}
	return found
}

// inherit returns a privilege of old as one of its successor m. exists is false if m lacks its column.
func (m member) inherit(old member, p privilege) (inherited privilege, exists bool) {
	if p.Column == 0 {
		return p, true
	}
	if old.Columns[p.Column-1] == "" {
		return p, false
	}
	if m.is(old) {
		// A column keeps its number if it is renamed.
		return p, m.Columns[p.Column-1] != ""
	}
	p.Column = 1 + slices.Index(m.Columns, old.Columns[p.Column-1])
	return p, p.Column > 0
}

// without returns the elements of list that are not in others.
func without(list, others []privilege) []privilege {
	return slices.DeleteFunc(slices.Clone(list), func(p privilege) bool { return slices.Contains(others, p) })
}
