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

// PoolerLogin is how poolers look up how clients prove their passwords: a role, and a function in every database.
type PoolerLogin struct {
	Role session.Role
	// Function is the name of the function, with its schema.
	Function string
}

// The function is in pg_catalog, where dumps leave it out. For the same reason it has no privileges of its own, and asks who
// has logged in instead. It tells nothing of superusers and of roles that can become one, so that nobody does through a pooler.
//
// Everybody may call it, and it runs with a superuser's rights. So pg_temp has to be the last schema: by default it is the first,
// and a caller could put a view with functions of his own in the place of pg_authid.
const poolerFunction = `CREATE OR REPLACE FUNCTION %s(login text, OUT rolname text, OUT rolpassword text) RETURNS record
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT r.rolname::text, r.rolpassword FROM pg_catalog.pg_authid r
  WHERE session_user = '%s' AND r.rolname = login AND r.rolcanlogin
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_authid s WHERE s.rolsuper AND pg_has_role(r.oid, s.oid, 'MEMBER'))
    AND (r.rolvaliduntil IS NULL OR r.rolvaliduntil > now()) $$`

// poolerDatabases are the databases that clients can use, and whether the role may connect to them. Nobody can use one whose DROP
// DATABASE was interrupted, which has the limit -2.
const poolerDatabases = `SELECT datname, has_database_privilege($1, oid, 'CONNECT') FROM pg_database
WHERE datallowconn AND datconnlimit <> -2 AND NOT pg_is_in_recovery() ORDER BY datname`

// EnsurePoolerLogin creates what is missing of a PoolerLogin, if the server is a primary. The databases in done have the function
// already; the new ones are returned as well, also with an error, which may be that of one database. A new database has the
// function from its template most of the time.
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
	var found, refused []string
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, poolerDatabases, login.Role.Name)
		if err != nil {
			return err
		}
		var name string
		var mayConnect bool
		_, err = pgx.ForEachRow(rows, []any{&name, &mayConnect}, func() error {
			found = append(found, name)
			if !mayConnect {
				refused = append(refused, name)
			}
			return nil
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the databases: %w", err)
	}
	for _, name := range found {
		if !slices.Contains(done, name) || slices.Contains(refused, name) {
			if failed := r.ensurePoolerFunction(ctx, login, name); failed != nil {
				err = errors.Join(err, fmt.Errorf("let poolers look up roles in database %s: %w", name, failed))
				continue
			}
		}
		now = append(now, name)
	}
	return now, err
}

func (r *Roles) ensurePoolerFunction(ctx context.Context, login PoolerLogin, database string) error {
	conn, err := r.sessions.ConnectTo(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	var exists, mayConnect bool
	err = conn.QueryRow(ctx, "SELECT to_regproc($1) IS NOT NULL, has_database_privilege($2, current_database(), 'CONNECT')", login.Function, login.Role.Name).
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

// removePoolerLogin is done in one transaction, so that the function tells whether something is left to remove.
const removePoolerLogin = `DO $$ DECLARE name text; BEGIN
  FOR name IN SELECT DISTINCT d.datname FROM pg_database d, aclexplode(d.datacl) a JOIN pg_roles r ON r.oid = a.grantee WHERE r.rolname = '%[2]s' LOOP
    EXECUTE format('REVOKE ALL ON DATABASE %%I FROM %[2]s', name);
  END LOOP;
END $$; DROP ROLE IF EXISTS %[2]s; DROP FUNCTION %[1]s(text)`

// HasPoolerLogin reports whether RemovePoolerLogin has something to remove. A role of that name alone was created by somebody else.
func (r *Roles) HasPoolerLogin(ctx context.Context, login PoolerLogin) (exists bool, err error) {
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT to_regproc($1) IS NOT NULL", login.Function).Scan(&exists)
	})
	return exists, err
}

// RemovePoolerLogin removes what EnsurePoolerLogin has created. The databases in done have lost the function already. They are
// returned with those that have lost it now, also with an error.
func (r *Roles) RemovePoolerLogin(ctx context.Context, login PoolerLogin, done []string) (now []string, err error) {
	var others []string
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT ARRAY(SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname <> current_database())").Scan(&others)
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
		} else if err = errors.Join(err, fmt.Errorf("remove the function for poolers from database %s: %w", name, failed)); ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		return now, err
	}
	return now, r.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, fmt.Sprintf(removePoolerLogin, login.Function, login.Role.Name))
		var refusal *pgconn.PgError
		if errors.As(err, &refusal) && refusal.Detail != "" {
			return fmt.Errorf("drop role %s: %w: %s", login.Role.Name, err, strings.ReplaceAll(refusal.Detail, "\n", "; "))
		}
		if err != nil {
			return fmt.Errorf("drop role %s: %w", login.Role.Name, err)
		}
		r.logger.Info().Str("role", login.Role.Name).Msg("dropped the role of the poolers, which the spec no longer has")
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
