package derived

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// settings are assignments of the form name=value. They apply in order, because a value of DateStyle can be partial.
type settings []string

// apply changes the session, until a rollback undoes that.
func (s settings) apply(ctx context.Context, conn *pgx.Conn) error {
	const query = `SELECT set_config(split_part(s, '=', 1), substr(s, strpos(s, '=') + 1), false) FROM unnest($1::text[]) s`
	_, err := conn.Exec(ctx, query, unprepared, []string(s))
	return err
}

// formats are the parameters that change the results of functions, and that pg.SessionSettings overrides. A session
// already has the database's values of the others, such as TimeZone.
//
// search_path stays restricted, as in the maintenance commands of PostgreSQL 17. Otherwise the owner of a database
// could choose the functions that run as the owner of a table.
const formats = `'datestyle', 'intervalstyle', 'bytea_output', 'extra_float_digits'`

// assignments selects the settings of ALTER DATABASE and ALTER ROLE that apply in the current database.
const assignments = `(SELECT setrole, setdatabase, lower(split_part(entry, '=', 1)) AS name, entry
  FROM pg_db_role_setting, unnest(setconfig) entry
  WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))) assignments`

// databaseSettings returns the settings that make a session compute as one of a role without its own settings does.
func databaseSettings(ctx context.Context, conn *pgx.Conn) (settings, error) {
	return column(ctx, conn, `SELECT entry FROM (
		  SELECT 1, seqno, lower(name), name || '=' || setting FROM pg_file_settings WHERE error IS NULL
		  UNION ALL SELECT 2, setdatabase::int8, name, entry FROM `+assignments+` WHERE setrole = 0
		) sources(source, rank, name, entry) WHERE name IN (`+formats+`) ORDER BY source, rank`)
}

// profile has the settings with which some clients compute, on each server.
type profile struct {
	// role is one of the roles that have these settings. It is empty for the settings of the database.
	role     string
	old, new settings
}

// rolesQuery returns each distinct list of settings that changes the results for a role, with one such role.
const rolesQuery = `SELECT min(rolname::text), entries FROM (
  SELECT rolname, array_agg(entry ORDER BY setdatabase, name) AS entries
  FROM ` + assignments + ` JOIN pg_roles r ON r.oid = setrole
  WHERE rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT')
    AND name IN (` + formats + `, 'timezone', 'timezone_abbreviations', 'lc_numeric', 'lc_time', 'xmlbinary')
  GROUP BY rolname) roles GROUP BY entries ORDER BY 1`

// readProfiles returns the profile of the database, followed by those of its roles.
func readProfiles(ctx context.Context, oldConn, newConn *pgx.Conn) ([]profile, error) {
	oldSettings, err := databaseSettings(ctx, oldConn)
	if err != nil {
		return nil, fmt.Errorf("read the old server's settings: %w", err)
	}
	newSettings, err := databaseSettings(ctx, newConn)
	if err != nil {
		return nil, fmt.Errorf("read the new server's settings: %w", err)
	}
	// The new server must parse the old one's amounts of money, and rounding must not hide a difference.
	fixed, err := column(ctx, oldConn, "VALUES ('lc_monetary=' || current_setting('lc_monetary')), ('extra_float_digits=1')")
	if err != nil {
		return nil, fmt.Errorf("read lc_monetary: %w", err)
	}
	profiles := []profile{{old: slices.Concat(oldSettings, fixed), new: slices.Concat(newSettings, fixed)}}
	rows, _ := oldConn.Query(ctx, rolesQuery, unprepared) // AppendRows returns the error
	return pgx.AppendRows(profiles, rows, func(row pgx.CollectableRow) (p profile, err error) {
		var own []string
		err = row.Scan(&p.role, &own)
		p.old = slices.Concat(oldSettings, own, fixed)
		p.new = slices.Concat(newSettings, own, fixed)
		return p, err
	})
}
