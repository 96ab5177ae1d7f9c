package instance

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// recentDatabasesQuery identifies the server's run, and the versions of the rows in pg_database whose transactions had not
// ended at the last restartpoint. That text is empty if there is no such row. A shutdown checkpoint has no active
// transaction, and a frozen row can have a negative age. The second column is the replay position, which is zero on a primary
// that has replayed nothing.
const recentDatabasesQuery = `
SELECT coalesce(pg_postmaster_start_time() || ' ' || string_agg(d.xmin::text, ' ' ORDER BY d.oid), ''),
	coalesce(pg_last_wal_replay_lsn(), '0/0')
FROM pg_database d, pg_control_checkpoint() c
WHERE age(d.xmin) BETWEEN 0 AND age(coalesce(nullif(c.oldest_active_xid::text, '0'), split_part(c.next_xid, ':', 2))::xid)`

// PersistCopies performs a restartpoint if the standby has replayed the file copy of a database since its last one. After a
// promotion, it performs a checkpoint instead. It returns the error of a statement, and is safe for concurrent use.
//
// It usually takes one quick query. The catalog does not show how a database was created, so after each change of
// pg_database it calls repeatsCopy, which reports whether a recovery would repeat a copy before the given replay position. An
// error counts as a copy.
//
// The WAL has no content for a database that is copied as files, so a second replay copies the source as it is by then. A
// primary prevents that with a checkpoint before the commit. A standby does not, and neither does its promotion, so a crash
// would replay the copy again.
//
// See https://www.postgresql.org/docs/current/sql-createdatabase.html#CREATE-DATABASE-STRATEGY.
func (repl *Replication) PersistCopies(ctx context.Context, repeatsCopy func(replayed pg.LSN) (bool, error)) error {
	recent, replayed, err := repl.recentDatabases(ctx)
	if err != nil {
		return fmt.Errorf("look for new databases: %w", err)
	}
	if recent == "" {
		return nil
	}
	// The transaction of a copy is still active at its checkpoint, so its row stays recent until the next one.
	if persisted := repl.persistedCopies.Load(); persisted != nil && *persisted == recent {
		return nil
	}
	// A restartpoint writes all dirty buffers at once, which can delay commits on a busy disk.
	if repeats, err := repeatsCopy(replayed); repeats || err != nil {
		if err := repl.Checkpoint(ctx); err != nil {
			return err
		}
	}
	repl.persistedCopies.Store(&recent)
	return nil
}

// recentDatabases returns the results of recentDatabasesQuery.
func (repl *Replication) recentDatabases(ctx context.Context) (recent string, replayed pg.LSN, _ error) {
	err := repl.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			// A standby keeps the locks of a lost primary until its promotion, which needs this session.
			if _, err := tx.Exec(ctx, "SET LOCAL lock_timeout = '100ms'"); err != nil {
				return err
			}
			return tx.QueryRow(ctx, recentDatabasesQuery).Scan(&recent, &replayed)
		})
	})
	return recent, replayed, err
}
