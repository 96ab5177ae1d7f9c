package instance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg/instance/session"
)

// PoolerLogin describes the objects with which poolers look up password verifiers: a role, and a function in every
// database.
type PoolerLogin struct {
	Role session.Role
	// Function is the schema-qualified name of the function.
	Function string
}

// The function is created in pg_catalog so that dumps omit it. It has no ACL, which a dump would include, and checks
// session_user instead. It returns nothing for superusers or for roles that can become a superuser, so that they cannot
// log in through a pooler.
//
// The function is SECURITY DEFINER, owned by a superuser and executable by PUBLIC, so pg_temp must come last in
// search_path. By default pg_temp comes first, and a caller could shadow pg_authid with a view that calls the caller's
// own functions. See https://www.postgresql.org/docs/current/sql-createfunction.html.
const poolerFunction = `CREATE OR REPLACE FUNCTION %s(login text, OUT rolname text, OUT rolpassword text) RETURNS record
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT r.rolname::text, r.rolpassword FROM pg_catalog.pg_authid r
  WHERE session_user = '%s' AND r.rolname = login AND r.rolcanlogin
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_authid s WHERE s.rolsuper AND pg_has_role(r.oid, s.oid, 'MEMBER'))
    AND (r.rolvaliduntil IS NULL OR r.rolvaliduntil > now()) $$`

// poolerDatabases lists the databases that accept connections, and whether the role has the CONNECT privilege on each.
// A database left invalid by an interrupted DROP DATABASE (datconnlimit -2) is excluded.
const poolerDatabases = `SELECT datname, has_database_privilege($1, oid, 'CONNECT') FROM pg_database
WHERE datallowconn AND datconnlimit <> -2 AND NOT pg_is_in_recovery() ORDER BY datname`

// EnsurePoolerLogin creates the missing parts of login if the server is a primary. done lists the databases that are
// known to have the function. A new database usually inherits the function from its template.
//
// It returns the databases that now have the function. A failure in one database does not affect the others, so the
// list is valid even if the error is not nil.
func (r *Roles) EnsurePoolerLogin(ctx context.Context, login PoolerLogin, done []string) (now []string, err error) {
	state, err := r.RoleState(ctx, login.Role)
	if err != nil {
		return nil, err
	}
	if state != session.RoleValid {
		if err := r.EnsureRole(ctx, login.Role); err != nil {
			return nil, err
		}
	}
	var found, withoutConnect []string
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, poolerDatabases, login.Role.Name)
		var name string
		var mayConnect bool
		_, err := pgx.ForEachRow(rows, []any{&name, &mayConnect}, func() error {
			found = append(found, name)
			if !mayConnect {
				withoutConnect = append(withoutConnect, name)
			}
			return nil
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the databases: %w", err)
	}
	for _, name := range found {
		// CONNECT may have been revoked in a database that already has the function.
		if !slices.Contains(done, name) || slices.Contains(withoutConnect, name) {
			if failed := r.ensurePoolerFunction(ctx, login, name); failed != nil {
				err = errors.Join(err, fmt.Errorf("let poolers look up roles in database %s: %w", name, failed))
				continue
			}
		}
		now = append(now, name)
	}
	return now, err
}

// ensurePoolerFunction grants the role CONNECT on a database, and creates the function there, as far as they are
// missing.
func (r *Roles) ensurePoolerFunction(ctx context.Context, login PoolerLogin, database string) error {
	conn, err := r.sessions.ConnectTo(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	var exists, mayConnect bool
	err = conn.QueryRow(ctx, "SELECT to_regproc($1) IS NOT NULL, has_database_privilege($2, current_database(), 'CONNECT')",
		login.Function, login.Role.Name).
		Scan(&exists, &mayConnect)
	if err != nil {
		return err
	}
	if !mayConnect {
		if _, err := conn.Exec(ctx, "GRANT CONNECT ON DATABASE "+pgx.Identifier{database}.Sanitize()+" TO "+login.Role.Name); err != nil {
			return err
		}
	}
	if exists {
		return nil
	}
	_, err = conn.Exec(ctx, fmt.Sprintf(poolerFunction, login.Function, login.Role.Name))
	return err
}

// removePoolerLogin runs as one transaction. HasPoolerLogin checks only for the function, so the function must not be
// dropped before the role.
const removePoolerLogin = `DO $$ DECLARE name text; BEGIN
  FOR name IN SELECT DISTINCT d.datname FROM pg_database d, aclexplode(d.datacl) a JOIN pg_roles r ON r.oid = a.grantee WHERE r.rolname = '%[2]s' LOOP
    EXECUTE format('REVOKE ALL ON DATABASE %%I FROM %[2]s', name);
  END LOOP;
END $$; DROP ROLE IF EXISTS %[2]s; DROP FUNCTION %[1]s(text)`

// HasPoolerLogin reports whether RemovePoolerLogin has anything to remove. It checks only for the function: if the role
// exists without the function, ram did not create the role.
func (r *Roles) HasPoolerLogin(ctx context.Context, login PoolerLogin) (exists bool, err error) {
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT to_regproc($1) IS NOT NULL", login.Function).Scan(&exists)
	})
	return exists, err
}

// RemovePoolerLogin removes the objects that EnsurePoolerLogin created. done lists the databases from which the
// function has already been dropped. It returns the updated list, even on error.
func (r *Roles) RemovePoolerLogin(ctx context.Context, login PoolerLogin, done []string) (now []string, err error) {
	var others []string
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		all, err := session.Databases(ctx, conn)
		// The function in ramd's own database is dropped last, together with the role; see removePoolerLogin.
		others = slices.DeleteFunc(all, func(name string) bool { return name == conn.Config().Database })
		return err
	})
	if err != nil {
		return done, fmt.Errorf("list the databases: %w", err)
	}
	now = slices.Clip(done)
	for _, name := range others {
		if slices.Contains(done, name) {
			continue
		}
		if failed := r.dropPoolerFunction(ctx, login, name); failed == nil {
			now = append(now, name)
		} else if err = errors.Join(err, fmt.Errorf("remove the pooler authentication function from database %s: %w",
			name, failed)); ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		return now, err
	}
	return now, r.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, fmt.Sprintf(removePoolerLogin, login.Function, login.Role.Name))
		// The detail lists the objects that still depend on the role.
		if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Detail != "" {
			return fmt.Errorf("drop role %s: %w: %s", login.Role.Name, err, strings.ReplaceAll(pgErr.Detail, "\n", "; "))
		}
		if err != nil {
			return fmt.Errorf("drop role %s: %w", login.Role.Name, err)
		}
		r.logger.Info().Str("role", login.Role.Name).Msg("dropped the pooler role, because the spec no longer has a pooler")
		return nil
	})
}

func (r *Roles) dropPoolerFunction(ctx context.Context, login PoolerLogin, database string) error {
	conn, err := r.sessions.ConnectTo(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	_, err = conn.Exec(ctx, "DROP FUNCTION IF EXISTS "+login.Function+"(text)")
	return err
}
