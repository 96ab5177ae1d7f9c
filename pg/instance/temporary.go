package instance

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// terminateLargestQuery has the sizes by process in $1, and by backend number in $2. A parallel worker counts towards
// its leader. pg_locks shows the number of a backend only during a transaction, but only then do its tables grow.
// Replication processes are exempt, because they would restart and repeat the same work.
const terminateLargestQuery = `
WITH owners AS (
  SELECT key::int AS pid, value::bigint AS size FROM json_each_text($1)
  UNION ALL
  SELECT pid, value::bigint FROM json_each_text($2) JOIN pg_locks ON split_part(virtualxid, '/', 1) = key
  WHERE virtualxid = virtualtransaction
), sessions AS (
  SELECT coalesce(leader_pid, pid) AS pid, usename, datname, sum(size)::bigint AS size
  FROM owners JOIN pg_stat_activity USING (pid)
  WHERE usename IS NOT NULL AND datname IS NOT NULL AND backend_type !~ '^(walsender|logical replication)'
  GROUP BY 1, 2, 3
), chosen AS MATERIALIZED (
  SELECT * FROM (SELECT *, sum(size) OVER (ORDER BY size DESC, pid) - size AS freed, sum(size) OVER () AS total
                 FROM sessions) ranked
  WHERE freed < $3::bigint AND total >= $3::bigint
)
SELECT pid, usename, datname, size FROM chosen WHERE pg_terminate_backend(pid)`

// FreeTemporarySpace terminates the fewest sessions whose temporary files and tables have a total size of at least
// needed, and returns them. It terminates none if all sessions together have less. It does not wait for them to exit.
//
// Canceling their statements would not free cursors and temporary tables. It could also hit a commit that waits for a
// standby, which PostgreSQL would then acknowledge although a failover could lose it.
func (mon *Monitor) FreeTemporarySpace(
	ctx context.Context, files datadir.Unreplicated, needed pg.Bytes,
) (terminated []pg.TemporaryUser, err error) {
	// A full disk, or the clients that fill it, may prevent a new session.
	err = mon.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, terminateLargestQuery,
			sizesAsJSON(files.FilesByPID), sizesAsJSON(files.TablesByBackend), int64(needed))
		terminated, err = pgx.CollectRows(rows, pgx.RowToStructByPos[pg.TemporaryUser])
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("terminate the sessions with the most temporary files: %w", err)
	}
	return terminated, nil
}

// sizesAsJSON returns a JSON object whose values are numbers of bytes.
func sizesAsJSON(sizes map[int]pg.Bytes) string {
	var members []string
	for owner, size := range sizes {
		members = append(members, fmt.Sprintf(`"%d": %d`, owner, size))
	}
	return "{" + strings.Join(members, ", ") + "}"
}
