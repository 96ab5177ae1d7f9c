package session

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// Role is a role that ramd requires. It logs in with a password, and has no expiry or connection limit.
type Role struct {
	Name, Password string
	// Superuser grants the SUPERUSER attribute. Otherwise the role has REPLICATION, unless OnlyLogin is set.
	Superuser, OnlyLogin bool
}

// OwnSuperuser returns the role pg.OwnSuperuser. Its sessions default to the bootstrap superuser as their current role.
// If an operator logs in as pg.OwnSuperuser, the bootstrap superuser therefore owns the objects that the operator
// creates. ramd's own sessions override the default.
func OwnSuperuser(password string) Role {
	return Role{Name: pg.OwnSuperuser, Password: password, Superuser: true}
}

// RoleState indicates whether a role matches the definition that Role.Ensure applies.
type RoleState string

const (
	RoleValid   RoleState = "as defined by ramd"
	RoleMissing RoleState = "dropped"
	// RoleChanged means that the role cannot log in, lacks an attribute, has an expiry date or has another password.
	RoleChanged RoleState = "changed"
)

// bootstrapSuperuser is the current name of the bootstrap superuser, or "none" if that role is no longer a superuser.
const bootstrapSuperuser = `(SELECT CASE WHEN rolsuper THEN rolname ELSE 'none' END FROM pg_authid WHERE oid = 10)`

const roleQuery = `SELECT r.rolpassword,
  r.rolcanlogin AND (r.rolvaliduntil IS NULL OR r.rolvaliduntil = 'infinity')
  AND CASE WHEN $2 THEN r.rolsuper ELSE (r.rolreplication OR $3) AND r.rolconnlimit = -1 END
  AND (r.rolname <> '` + pg.OwnSuperuser + `' OR EXISTS (SELECT FROM pg_db_role_setting s
    WHERE s.setrole = r.oid AND s.setdatabase = 0 AND 'role=' || ` + bootstrapSuperuser + ` = ANY(s.setconfig)))
FROM pg_authid r WHERE r.rolname = $1`

// State reads the state of the role on a server. verifies is either Verifies or VerifierCache.Verifies. State returns
// an error if the query fails.
func (r Role) State(ctx context.Context, conn *pgx.Conn, verifies func(verifier, password string) bool) (RoleState, error) {
	var have *string
	var valid bool
	err := conn.QueryRow(ctx, roleQuery, r.Name, r.Superuser, r.OnlyLogin).Scan(&have, &valid)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return RoleMissing, nil
	case err != nil:
		return "", fmt.Errorf("look up role %s: %w", r.Name, err)
	case valid && have != nil && verifies(*have, r.Password):
		return RoleValid, nil
	}
	return RoleChanged, nil
}

// Ensure creates or corrects the role, and reports whether it changed anything. It sends a SCRAM-SHA-256 verifier, so
// the password reaches neither the server nor its log. It returns an error if a statement fails.
func (r Role) Ensure(ctx context.Context, conn *pgx.Conn) (changed bool, err error) {
	state, err := r.State(ctx, conn, Verifies)
	if err != nil || state == RoleValid {
		return false, err
	}
	verifier, err := r.verifier()
	if err != nil {
		return false, err
	}
	verb, attributes := "ALTER", "REPLICATION CONNECTION LIMIT -1"
	if state == RoleMissing {
		verb = "CREATE"
	}
	switch {
	case r.Superuser:
		attributes = "SUPERUSER"
	case r.OnlyLogin:
		attributes = "NOSUPERUSER NOREPLICATION CONNECTION LIMIT -1"
	}
	name := pgx.Identifier{r.Name}.Sanitize()
	statement := fmt.Sprintf("%s ROLE %s LOGIN %s VALID UNTIL 'infinity' PASSWORD '%s'", verb, name, attributes, verifier)
	if _, err = conn.Exec(ctx, statement); err != nil {
		return false, fmt.Errorf("%s role %s: %w", strings.ToLower(verb), r.Name, err)
	}
	if r.Name == pg.OwnSuperuser {
		err = describeOwnSuperuser(ctx, conn)
	}
	return true, err
}

// ReplacePassword sets r.Password if the role has the password previous, and reports whether it did. The attributes of
// the role are neither checked nor changed. verifies is as for State. ReplacePassword returns an error if a statement
// fails. A rotation calls it for each of the cluster's roles, so that a manually set password is not overwritten.
func (r Role) ReplacePassword(
	ctx context.Context, conn *pgx.Conn, previous string, verifies func(verifier, password string) bool,
) (replaced bool, err error) {
	var have *string
	err = conn.QueryRow(ctx, "SELECT (SELECT rolpassword FROM pg_authid WHERE rolname = $1)", r.Name).Scan(&have)
	if err != nil {
		return false, fmt.Errorf("look up role %s: %w", r.Name, err)
	}
	hasPrevious := have != nil && verifies(*have, previous)
	if !hasPrevious || previous == r.Password {
		return false, nil
	}
	verifier, err := r.verifier()
	if err != nil {
		return false, err
	}
	statement := fmt.Sprintf("ALTER ROLE %s PASSWORD '%s'", pgx.Identifier{r.Name}.Sanitize(), verifier)
	if _, err := conn.Exec(ctx, statement); err != nil {
		return false, fmt.Errorf("change the password of role %s: %w", r.Name, err)
	}
	return true, nil
}

// verifier returns a new SCRAM-SHA-256 verifier of the role's password.
func (r Role) verifier() (string, error) {
	if r.Superuser { // operators may log in with it, and their drivers may enforce a minimum count
		return makeVerifier(r.Password, scramIterations)
	}
	return makeVerifier(r.Password, replicationIterations)
}

// describeOwnSuperuser sets the default role (see OwnSuperuser) and the comment of pg.OwnSuperuser.
func describeOwnSuperuser(ctx context.Context, conn *pgx.Conn) error {
	if err := alterOwnSuperuser(ctx, conn); err != nil {
		return fmt.Errorf("configure role %s: %w", pg.OwnSuperuser, err)
	}
	return nil
}

func alterOwnSuperuser(ctx context.Context, conn *pgx.Conn) error {
	var initial string
	if err := conn.QueryRow(ctx, "SELECT quote_literal("+bootstrapSuperuser+")").Scan(&initial); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "ALTER ROLE "+pg.OwnSuperuser+" SET role = "+initial); err != nil {
		return err
	}
	const comment = "'ramd logs in with this role, and undoes changes to it'"
	_, err := conn.Exec(ctx, "COMMENT ON ROLE "+pg.OwnSuperuser+" IS "+comment)
	return err
}
