package outside

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// Settings of a role or database are excluded: they are stored with the data, and hide the server-wide value. reset_val
// is used for the TCP settings, which show as 0 over a Unix socket, and for archive_command, which shows as disabled
// without archive_mode. Custom settings that no library defines, such as app.region, appear only in pg_file_settings.
const settingsQuery = `
SELECT name, CASE WHEN name LIKE 'tcp_%' OR name = 'archive_command' THEN reset_val ELSE current_setting(name) END,
  coalesce(boot_val, ''), source IN ('configuration file', 'command line')
FROM pg_settings WHERE context <> 'internal' AND source NOT IN ('client', 'session', 'database', 'user', 'database user')
UNION ALL
SELECT name, setting, '', true FROM pg_file_settings f
WHERE name LIKE '%.%' AND applied AND NOT EXISTS (SELECT FROM pg_settings s WHERE lower(s.name) = lower(f.name))
ORDER BY 1`

// Settings returns the current settings of a server, or an error if the query fails. The session must not override any
// of them.
func Settings(ctx context.Context, conn *pgx.Conn) ([]pg.RunningSetting, error) {
	rows, _ := conn.Query(ctx, settingsQuery)
	settings, err := pgx.CollectRows(rows, pgx.RowToStructByPos[pg.RunningSetting])
	if err != nil {
		return nil, fmt.Errorf("read the settings of the running PostgreSQL: %w", err)
	}
	return settings, nil
}

// ConninfoWithName returns a standby's primary_conninfo with an explicit application_name. Without one, PostgreSQL uses
// cluster_name, which the adoption is about to change. An empty or invalid conninfo is returned unchanged.
func ConninfoWithName(conninfo, clusterName string) string {
	info, err := pg.ParseConninfo(conninfo)
	if err != nil || conninfo == "" || info["application_name"] != "" {
		return conninfo
	}
	info["application_name"] = ApplicationName(conninfo, clusterName)
	return info.String()
}

// ApplicationName returns the application_name with which a standby connects to its primary.
func ApplicationName(conninfo, clusterName string) string {
	info, _ := pg.ParseConninfo(conninfo)
	return cmp.Or(info["application_name"], clusterName, "walreceiver")
}
