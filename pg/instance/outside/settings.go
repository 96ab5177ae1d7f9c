package outside

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// What belongs to a role or a database stays with the data. The server's own value behind it is not known. The settings of TCP are
// shown as 0 over a Unix socket, and archive_command as disabled without archive_mode. Settings that no library defines, such as
// app.region, are only in the files.
const settingsQuery = `
SELECT name, CASE WHEN name LIKE 'tcp_%' OR name = 'archive_command' THEN reset_val ELSE current_setting(name) END,
  coalesce(boot_val, ''), source IN ('configuration file', 'command line')
FROM pg_settings WHERE context <> 'internal' AND source NOT IN ('client', 'session', 'database', 'user', 'database user')
UNION ALL
SELECT name, setting, '', true FROM pg_file_settings f
WHERE name LIKE '%.%' AND applied AND NOT EXISTS (SELECT FROM pg_settings s WHERE lower(s.name) = lower(f.name))
ORDER BY 1`

// Settings reads the settings with which a server runs. The session must have none of its own.
func Settings(ctx context.Context, conn *pgx.Conn) ([]pg.RunningSetting, error) {
	rows, err := conn.Query(ctx, settingsQuery)
	var settings []pg.RunningSetting
	if err == nil {
		settings, err = pgx.CollectRows(rows, pgx.RowToStructByPos[pg.RunningSetting])
	}
	if err != nil {
		return nil, fmt.Errorf("read the settings of the running PostgreSQL: %w", err)
	}
	return settings, nil
}

// ConninfoWithName returns the primary_conninfo of a standby with the name by which its primary knows it. PostgreSQL takes
// cluster_name for that by default, which changes.
func ConninfoWithName(conninfo, clusterName string) string {
	info, err := pg.ParseConninfo(conninfo)
	if err != nil || conninfo == "" || info["application_name"] != "" {
		return conninfo
	}
	info["application_name"] = ApplicationName(conninfo, clusterName)
	return info.String()
}

// ApplicationName returns the name by which its primary knows a standby.
func ApplicationName(conninfo, clusterName string) string {
	info, _ := pg.ParseConninfo(conninfo)
	return cmp.Or(info["application_name"], clusterName, "walreceiver")
}
