package logical

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// newTableLockTimeout bounds how long writers queue behind the request for a new table's lock.
const newTableLockTimeout = "25ms"

// replicateNewTables begins to replicate, in both directions, the tables among the source's relations that are not
// published. The destination must have them too.
func (c *comparer) replicateNewTables(ctx context.Context, relations []relation) error {
	source, destination := c.sides()
	tables := slices.DeleteFunc(slices.Clone(relations), func(r relation) bool { return !r.isReplicated() || r.IsPublished })
	// In the order of their creation, most tables follow those to which they refer.
	slices.SortFunc(tables, func(a, b relation) int { return cmp.Compare(a.OID, b.OID) })
	for _, table := range tables {
		var err error
		clock.PollFor(ctx, publishTimeout, retryInterval, func() bool {
			err = destination.transaction(ctx, "BEGIN", func() error { return c.replicateNewTable(ctx, table) })
			return !errors.Is(err, errTableInUse)
		})
		if err != nil {
			return fmt.Errorf("replicate %s: %w", table, err)
		}
	}
	// The rest also completes an earlier call that was interrupted.
	if err := destination.refreshSubscription(ctx); err != nil || !c.migration.reverses() {
		return err
	}
	if err := destination.publish(ctx); err != nil {
		return err
	}
	return source.refreshSubscription(ctx)
}

var errTableInUse = errors.New("its writers have left no moment at which it could be published")

// replicateNewTable publishes a table on the source, and subscribes to it in the destination's current transaction. If
// the destination's table is empty, it gets the source's rows. Otherwise the comparison shows whether it has them.
func (c *comparer) replicateNewTable(ctx context.Context, table relation) error {
	source, destination := c.sides()
	name := table.qualified()
	// The worker waits here with the first change that is published.
	if err := destination.run(ctx, "LOCK ONLY "+name+" IN EXCLUSIVE MODE"); err != nil {
		return err
	}
	// Only a superuser can keep triggers from firing a second time for the same rows.
	var takesRows bool
	err := destination.get(ctx, fmt.Sprintf(`SELECT NOT EXISTS (SELECT FROM ONLY %s) AND (%t OR NOT EXISTS (SELECT FROM pg_trigger
		WHERE tgrelid = %s::regclass AND NOT tgisinternal))`, name, destination.side == OnCluster, literal(name)), &takesRows)
	if err != nil {
		return err
	}
	// No writer is open under this lock, so each row is either in the snapshot or published.
	err = source.claim(ctx, func() error {
		err := source.run(ctx, "SET LOCAL idle_in_transaction_session_timeout = '1s'; SET LOCAL lock_timeout = "+
			literal(newTableLockTimeout),
			"LOCK ONLY "+name+" IN SHARE MODE; ALTER PUBLICATION "+c.migration.name()+" ADD TABLE ONLY "+name)
		if err != nil {
			return err
		}
		return c.sourceReader.run(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1")
	})
	if session.HasCode(err, lockNotAvailable) {
		return errTableInUse
	}
	if err != nil {
		return err
	}
	if err := c.destinationReader.refreshSubscription(ctx); err != nil {
		return err
	}
	if takesRows {
		if err := copyRows(ctx, c.sourceReader, destination, table, ""); err != nil {
			return err
		}
	}
	if err := c.sourceReader.run(ctx, "ROLLBACK"); err != nil {
		return err
	}
	// The claim comes last, because a copy may take longer than others wait for the token.
	return destination.updateToken(ctx, nil)
}

// refreshSubscription adds the tables that the other side has begun to publish. It copies no rows.
func (d *database) refreshSubscription(ctx context.Context) error {
	return d.run(ctx, "ALTER SUBSCRIPTION "+d.migration.name()+" REFRESH PUBLICATION WITH (copy_data = false)")
}
