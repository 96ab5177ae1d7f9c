package instance

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// Roles manages the roles and databases that ram needs.
type Roles struct {
	*installation
	sessions *Sessions

	passwords session.VerifierCache
}

// OwnSuperuser returns the role with which ramd logs in.
func (r *Roles) OwnSuperuser() session.Role {
	return session.OwnSuperuser(r.sessions.superuserPassword())
}

// EnsureReplicationRole creates or corrects a role that may log in and replicate.
func (r *Roles) EnsureReplicationRole(ctx context.Context, name, password string) error {
	return r.EnsureRole(ctx, session.Role{Name: name, Password: password})
}

// EnsureRole creates a role, or corrects its attributes and password.
func (r *Roles) EnsureRole(ctx context.Context, role session.Role) error {
	return r.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		changed, err := role.Ensure(ctx, conn)
		if changed && role.Name == pg.OwnSuperuser {
			// ramd may have been logging in with a fallback role. The preferred one works again now.
			r.sessions.loginCache.Reset()
		}
		if changed {
			r.logger.Info().Str("role", role.Name).Msg("created or corrected a role that ramd needs")
		}
		return err
	})
}

// ReplacePassword gives a role its password if it has the password previous. It leaves the role's attributes unchanged,
// and is as cheap to call repeatedly as RoleState.
func (r *Roles) ReplacePassword(ctx context.Context, role session.Role, previous string) error {
	return r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		replaced, err := role.ReplacePassword(ctx, conn, previous, r.passwords.Verifies)
		if replaced && role.Name == pg.OwnSuperuser {
			r.sessions.loginCache.Reset()
		}
		if replaced {
			r.logger.Info().Str("role", role.Name).Msg("changed the password of a role that ramd needs")
		}
		return err
	})
}

// RoleState reads the state of a role. It is cheap to call repeatedly, because the password is verified only after it
// has changed.
func (r *Roles) RoleState(ctx context.Context, role session.Role) (state session.RoleState, err error) {
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		state, err = role.State(ctx, conn, r.passwords.Verifies)
		return err
	})
	return state, err
}

// DatabaseState indicates whether clients can connect to a database.
type DatabaseState string

const (
	DatabaseValid   DatabaseState = "accepts connections"
	DatabaseMissing DatabaseState = "dropped"
	DatabaseClosed  DatabaseState = "refuses connections"
)

// DatabaseState reads the state of pg.Database.
func (r *Roles) DatabaseState(ctx context.Context) (state DatabaseState, err error) {
	err = r.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		state, err = databaseState(ctx, conn)
		return err
	})
	return state, err
}

func databaseState(ctx context.Context, conn *pgx.Conn) (DatabaseState, error) {
	var open bool
	err := conn.QueryRow(ctx, "SELECT datallowconn FROM pg_database WHERE datname = $1", pg.Database).Scan(&open)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return DatabaseMissing, nil
	case err != nil:
		return "", fmt.Errorf("look up database %s: %w", pg.Database, err)
	case !open:
		return DatabaseClosed, nil
	}
	return DatabaseValid, nil
}

// EnsureDatabase recreates pg.Database if it was dropped, and allows connections to it.
func (r *Roles) EnsureDatabase(ctx context.Context) error {
	return r.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		state, err := databaseState(ctx, conn)
		if err != nil || state == DatabaseValid {
			return err
		}
		statement := "ALTER DATABASE " + pg.Database + " ALLOW_CONNECTIONS true"
		if state == DatabaseMissing {
			// template0 never has sessions that would block the copy. The bootstrap superuser has OID 10.
			err = conn.QueryRow(ctx,
				"SELECT format('CREATE DATABASE %I TEMPLATE template0 OWNER %I', $1::text, rolname) FROM pg_authid WHERE oid = 10",
				pg.Database).Scan(&statement)
		}
		if err != nil {
			return fmt.Errorf("make database %s usable again: %w", pg.Database, err)
		}
		if _, err := conn.Exec(ctx, statement); err != nil {
			return fmt.Errorf("make database %s usable again: %w", pg.Database, err)
		}
		// ramd may have been logging in to template1 instead.
		r.sessions.loginCache.Reset()
		r.logger.Warn().Str("database", pg.Database).Str("was", string(state)).
			Msg("made the database usable again, because ramd and other clients connect to it")
		return nil
	})
}

// CheckSuperuser returns an error unless role is a superuser with the LOGIN attribute.
func (r *Roles) CheckSuperuser(ctx context.Context, role string) error {
	return r.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		var is bool
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = $1 AND rolsuper AND rolcanlogin)",
			role).Scan(&is); err != nil {
			return err
		}
		if !is {
			return fmt.Errorf("there is no superuser %s to log in as after ram's roles are dropped: create it", role)
		}
		return nil
	})
}
