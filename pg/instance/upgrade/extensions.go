package upgrade

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/extension"
)

// extensionUpdate is the update of one extension in one database to its default version.
type extensionUpdate struct {
	database, name, from, to string
	// lost is the result of extension.Update, and err its error.
	lost []string
	err  error
	// quoted is name in SQL.
	quoted string
}

func (u extensionUpdate) statement() string { return "ALTER EXTENSION " + u.quoted + " UPDATE" }

// updateExtensions updates the outdated extensions of a database, except where isPinned returns true, and returns the
// outcomes. It returns an error only if it cannot list the extensions, or if the session ends.
func updateExtensions(
	ctx context.Context, conn *pgx.Conn, database string, isPinned func(database, extension string) bool,
) (updates []extensionUpdate, err error) {
	// CollectRows returns the error.
	rows, _ := conn.Query(ctx, `SELECT name, quote_ident(name), installed_version, default_version
		FROM pg_available_extensions WHERE installed_version <> default_version ORDER BY name`)
	outdated, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (u extensionUpdate, err error) {
		u.database = database
		err = row.Scan(&u.name, &u.quoted, &u.from, &u.to)
		return u, err
	})
	if err != nil {
		return nil, err
	}
	for _, u := range outdated {
		if isPinned(database, u.name) {
			continue
		}
		u.err = pgx.BeginFunc(ctx, conn, func(pgx.Tx) (err error) {
			// As for a declared extension, new objects belong to the bootstrap superuser instead of ramd's own role.
			const setRole = "SELECT set_config('role', rolname, true) FROM pg_authid WHERE oid = 10 AND rolsuper"
			if _, err := conn.Exec(ctx, setRole); err != nil {
				return err
			}
			u.lost, err = extension.Update(ctx, conn, u.name, u.statement())
			return err
		})
		if u.err != nil && (conn.IsClosed() || ctx.Err() != nil) {
			return updates, u.err
		}
		updates = append(updates, u)
	}
	return updates, nil
}

// describeUpdates returns a text for the plan about each rehearsed update. Equal updates in several databases share one.
func describeUpdates(updates []extensionUpdate) (texts []string) {
	type description struct{ change, outcome string }
	var order []description
	databases := map[description][]string{}
	for _, u := range updates {
		d := description{change: fmt.Sprintf("%s from version %s to %s", u.name, u.from, u.to)}
		switch {
		case u.err != nil:
			d.outcome = fmt.Sprintf("which has failed in the rehearsal (%.300v): remove the cause, or", u.err)
		case len(u.lost) > 0:
			d.outcome = fmt.Sprintf("which removes %s with the privileges that were granted or revoked there: "+
				"review those afterwards, or", strings.Join(u.lost, ", "))
		default:
			d.outcome = "and keeps the privileges on its objects: to prevent the update,"
		}
		if databases[d] == nil {
			order = append(order, d)
		}
		databases[d] = append(databases[d], u.database)
	}
	for _, d := range order {
		noun := "database"
		if len(databases[d]) > 1 {
			noun = "databases"
		}
		texts = append(texts, fmt.Sprintf("after the upgrade, ram updates extension %s in %s %s, "+
			"%s declare its present version", d.change, noun, strings.Join(databases[d], ", "), d.outcome))
	}
	return texts
}
