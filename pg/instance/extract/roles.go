package extract

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
)

// referencedRolesQuery lists the roles that own the current database or objects in it, or that their privileges and
// policies name. PostgreSQL records no dependencies on its predefined roles, which every cluster has.
const referencedRolesQuery = `
SELECT DISTINCT pg_get_userbyid(refobjid)::text FROM pg_shdepend, pg_database d
WHERE d.datname = current_database() AND refclassid = 'pg_authid'::regclass
  AND (dbid = d.oid OR (classid, objid) = (d.tableoid, d.oid))`

// missingRolesQuery lists the names in $1 that no role has, and those of the roles with the comment $2, which an
// interrupted run has created. It also returns whether each role exists.
const missingRolesQuery = `
SELECT name, r.oid IS NOT NULL FROM unnest($1::text[]) name LEFT JOIN pg_roles r ON rolname::text = name
WHERE r.oid IS NULL OR shobj_description(r.oid, 'pg_authid') = $2 ORDER BY 1`

// createMissingRoles creates the roles that the recovered database needs and the primary lacks, and returns their
// names. They get no attributes, password or memberships, so nobody gains access through them. The alternative, a
// superuser as the owner, would run the views and SECURITY DEFINER functions with a superuser's privileges.
func (e *extraction) createMissingRoles(ctx context.Context) (created []string, err error) {
	referenced, err := e.list(ctx, referencedRolesQuery)
	if err != nil {
		return nil, err
	}
	conn, err := e.Destination.connectParent(ctx)
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	var statements []string
	var name string
	var exists bool
	rows, _ := conn.Query(ctx, missingRolesQuery, referenced, e.Destination.Comment)
	_, err = pgx.ForEachRow(rows, []any{&name, &exists}, func() error {
		created = append(created, name)
		if !exists {
			statements = append(statements,
				fmt.Sprintf("CREATE ROLE %[1]s NOLOGIN; COMMENT ON ROLE %[1]s IS %[2]s", quote(name), literal(e.Destination.Comment)))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the primary's roles: %w", err)
	}
	// The statements of one query form one transaction.
	if _, err := conn.Exec(ctx, strings.Join(statements, "; ")); err != nil {
		return nil, fmt.Errorf("create the roles that the primary lacks: %w", err)
	}
	return created, nil
}

// dropRoles drops the roles that createMissingRoles has returned. PostgreSQL rejects that if a database uses them.
func (d Destination) dropRoles(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = quote(name)
	}
	return d.execute(ctx, "DROP ROLE IF EXISTS "+strings.Join(quoted, ", "))
}
