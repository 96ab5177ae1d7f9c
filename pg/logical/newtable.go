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

// replicateNewTables begins to replicate, in both directions, the source's tables that are not published. The destination
// must have them too.
func (c *comparer) replicateNewTables(ctx context.Context) error {
	source, destination := c.sides()
	if err := c.withdrawUnfilled(ctx); err != nil {
		return err
	}
	relations, err := source.relations(ctx)
	if err != nil {
		return err
	}
	tables := slices.DeleteFunc(relations, func(r relation) bool { return !r.isReplicated() || r.IsPublished })
	// In the order of their creation, most tables follow those to which they refer.
	slices.SortFunc(tables, func(a, b relation) int { return cmp.Compare(a.OID, b.OID) })
	for _, table := range tables {
		err := retryWhileInUse(ctx, func() error {
			return destination.transaction(ctx, "BEGIN", func() error { return c.replicateNewTable(ctx, table) })
		})
		if err != nil {
			return fmt.Errorf("replicate %s: %w", table, err)
		}
		if err := destination.awaitDurable(ctx, nil); err != nil {
			return err
		}
		if err := source.awaitDurable(ctx, clearUnfilled); err != nil {
			return err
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

// retryWhileInUse repeats attempt for publishTimeout while that returns errTableInUse.
func retryWhileInUse(ctx context.Context, attempt func() error) (err error) {
	clock.PollFor(ctx, publishTimeout, retryInterval, func() bool {
		err = attempt()
		return !errors.Is(err, errTableInUse)
	})
	return err
}

// withoutWriters claims the side, applies change to its token as updateToken does, and runs work while no writer of a table
// is open. It returns errTableInUse if there is no such moment now.
func (d *database) withoutWriters(
	ctx context.Context, table relation, change func(*token), work ...func(context.Context) error,
) error {
	err := d.transaction(ctx, "BEGIN", func() error {
		if err := d.updateToken(ctx, change); err != nil {
			return err
		}
		err := d.run(ctx, "SET LOCAL idle_in_transaction_session_timeout = '1s'; SET LOCAL lock_timeout = "+
			literal(newTableLockTimeout)+"; LOCK ONLY "+table.qualified()+" IN SHARE MODE")
		if err != nil {
			return err
		}
		return inOrder(ctx, work...)
	})
	if session.HasCode(err, lockNotAvailable) {
		return errTableInUse
	}
	return err
}

func clearUnfilled(t *token) { t.Unfilled = 0 }

// withdrawUnfilled undoes an interrupted copy of a new table, if there is one. The table is then no longer published, and
// again empty on the destination, where the subscription may have added rows since.
func (c *comparer) withdrawUnfilled(ctx context.Context) error {
	source, destination := c.sides()
	stored, err := source.readToken(ctx)
	if err != nil || stored.Unfilled == 0 {
		return err
	}
	relations, err := source.relationNames(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(relations, func(r relation) bool { return r.OID == stored.Unfilled })
	if i < 0 { // it was dropped
		return source.awaitDurable(ctx, clearUnfilled)
	}
	table := relations[i]
	if table.IsPublished {
		withdraw := source.statement("ALTER PUBLICATION " + c.migration.name() + " DROP TABLE ONLY " + table.qualified())
		if err := retryWhileInUse(ctx, func() error { return source.withoutWriters(ctx, table, nil, withdraw) }); err != nil {
			return fmt.Errorf("replicate %s: %w", table, err)
		}
	}
	if err := c.drain(ctx, source, destination); err != nil {
		return err
	}
	err = destination.transaction(ctx, "BEGIN", func() error {
		if err := inOrder(ctx, destination.suspendTriggers, destination.statement("DELETE FROM ONLY "+table.qualified())); err != nil {
			return err
		}
		return destination.updateToken(ctx, nil)
	})
	if err != nil {
		return err
	}
	return source.awaitDurable(ctx, clearUnfilled)
}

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
	markUnfilled := func(t *token) {
		if takesRows {
			t.Unfilled = table.OID
		}
	}
	// No writer is open, so each row is either in the snapshot or published.
	err = source.withoutWriters(ctx, table, markUnfilled,
		source.statement("ALTER PUBLICATION "+c.migration.name()+" ADD TABLE ONLY "+name),
		c.sourceReader.statement("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1"))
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
