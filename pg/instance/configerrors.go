package instance

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

const (
	// A line that can never match, such as hostssl while ssl is off, has an error too, but is loaded. Only a line that is
	// rejected has no type.
	hbaErrorsQuery = `
SELECT '` + pg.HBAFile + `', line_number, '', coalesce(error, 'see the server log') FROM pg_hba_file_rules WHERE type IS NULL`

	identErrorsQuery = `
SELECT '` + pg.IdentFile + `', line_number, '', coalesce(error, 'see the server log') FROM pg_ident_file_mappings
WHERE map_name IS NULL`
	// identViewVersion is the first major version that has pg_ident_file_mappings.
	identViewVersion = 15

	// A parameter that awaits a restart has the same error as an invalid one. The start checks those of PostgreSQL, but
	// only warns of a library's, which is therefore invalid unless it is pending. Reading pg_file_settings sets that flag,
	// so the subquery must be evaluated for each row. The listed parameters name objects that the view looks up in this
	// session, but that the postmaster does not require.
	settingErrorsQuery = `
SELECT regexp_replace(sourcefile, '.*/', ''), sourceline, coalesce(lower(name), ''), error FROM pg_file_settings f
WHERE error IS NOT NULL AND sourcefile IS NOT NULL
  AND coalesce(lower(name), '') NOT IN ('default_table_access_method', 'default_tablespace', 'default_text_search_config',
    'synchronized_standby_slots', 'temp_tablespaces')
  AND (SELECT context = 'postmaster' AND (pending_restart OR s.name NOT LIKE '%.%')
       FROM pg_settings s WHERE lower(s.name) = lower(f.name)) IS NOT TRUE`
)

// ConfigErrors returns the lines of the configuration files on disk that the running server rejects. Before PostgreSQL 15
// it cannot check pg_ident.conf. It returns an error if it cannot connect or a query fails.
//
// See https://www.postgresql.org/docs/current/view-pg-hba-file-rules.html and
// https://www.postgresql.org/docs/current/view-pg-file-settings.html.
func (mon *Monitor) ConfigErrors(ctx context.Context) (found []pg.ConfigError, err error) {
	query := hbaErrorsQuery + "\nUNION ALL" + settingErrorsQuery
	if mon.cfg.Major >= identViewVersion {
		query += "\nUNION ALL" + identErrorsQuery
	}
	err = mon.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, query+"\nORDER BY 1, 2")
		found, err = pgx.CollectRows(rows, pgx.RowToStructByPos[pg.ConfigError])
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("check whether PostgreSQL accepts its configuration files: %w", err)
	}
	return found, nil
}
