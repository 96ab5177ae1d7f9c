package logical

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The source is the side of a migration that serves the applications (Migration.Serving), and the destination is the
// other. database.closeDatabase fences a side: it revokes CONNECT and ends the sessions of applications. Link.drain
// waits until one side has applied all earlier commits of the other. The way back is the subscription in the opposite
// direction.

// Drain fences Migration.Serving, and returns nil when the other side has all its changes and sequence values, safe
// from a failover. Both sides are fenced then, and may be after an error too; only Open ends that.
//
// Its checks take at most timeout, and applications continue meanwhile. It then calls hold, and takes at most timeout
// again. hold makes the poolers hold their clients.
func (m *Migration) Drain(ctx context.Context, timeout time.Duration, hold func(context.Context)) error {
	l := m.Link()
	defer l.Close()
	timedOut := fmt.Errorf("cutover_timeout (%s) has passed", timeout)
	checking, cancel := context.WithTimeoutCause(ctx, timeout, timedOut)
	defer cancel()
	m.report("checking both sides", 0, 0)
	extensionTables, err := l.prepareCutover(checking)
	if err != nil {
		return withCause(checking, err)
	}

	paused, cancel := context.WithTimeoutCause(ctx, timeout, timedOut)
	defer cancel()
	hold(paused)
	return withCause(paused, l.cutOver(paused, extensionTables))
}

// withCause replaces the error of a statement that a timeout has interrupted.
func withCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); err != nil && cause != nil && !strings.Contains(err.Error(), cause.Error()) {
		return cause
	}
	return err
}

// prepareCutover does everything that needs no fence, so that a cutover which cannot succeed disturbs no application. It
// returns the tables of extensions.
func (l *Link) prepareCutover(ctx context.Context) ([]table, error) {
	if err := l.connect(ctx); err != nil {
		return nil, err
	}
	source, destination := l.sides()
	for _, d := range []*database{source, destination} {
		// This fails if a slot is lost, or retains too much WAL.
		if _, err := d.checkSlots(ctx); err != nil {
			return nil, err
		}
	}
	catchUp := func(ctx context.Context) error { return l.drain(ctx, source, destination) }
	err := inOrder(ctx,
		l.attach,
		source.requireNoUnstoppableWrites,
		source.requireSameSchema,
		destination.closeDatabase,
		destination.saveBaseline, // from now on, a change of its schema matters for the way back
		l.checkWayBack,
		catchUp)
	if err != nil {
		return nil, err
	}
	extensionTables, err := source.tables(ctx, "extension")
	if err != nil {
		return nil, err
	}
	// The first pass has worked off the lag, and this one takes whatever has accumulated meanwhile.
	return extensionTables, catchUp(ctx)
}

// inOrder calls steps until one fails.
func inOrder(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkWayBack proves that changes can flow in the opposite direction, if the migration has a way back.
func (l *Link) checkWayBack(ctx context.Context) error {
	if !l.migration.reverses() {
		return nil
	}
	source, destination := l.sides()
	return l.drain(ctx, destination, source)
}

// cutOver is the part of Drain during which applications wait.
func (l *Link) cutOver(ctx context.Context, extensionTables []table) error {
	source, destination := l.sides()
	if err := source.closeDatabase(ctx); err != nil {
		return err
	}
	// The checks are repeated, because the application may have acted since the preparation.
	if err := source.requireNoUnstoppableWrites(ctx); err != nil {
		return err
	}
	if err := source.requireSameSchema(ctx); err != nil {
		return err
	}
	if err := l.drain(ctx, source, destination); err != nil {
		return err
	}
	// The fence has spared the WAL senders of other consumers, whose connections can execute SQL too. The SQL condition
	// "true" selects all sessions of applications.
	hadSenders, err := source.endSessions(ctx, "true")
	if err == nil && hadSenders {
		err = l.drain(ctx, source, destination)
	}
	if err != nil {
		return err
	}
	// The tables of extensions were copied but are not replicated, so they must not have changed.
	_, unequal, err := compareDigests(ctx, source, destination, extensionTables)
	if len(unequal) > 0 {
		return fmt.Errorf("%s, and is not replicated", unequal[0].text)
	}
	if err == nil {
		err = copySequences(ctx, source, destination)
	}
	if err == nil {
		// No failover of the destination may lose the changes that it has applied.
		err = destination.awaitDurable(ctx)
	}
	if err == nil && source.side == OnCluster {
		err = source.awaitDurable(ctx) // its fence must survive a failover too
	}
	if err != nil {
		return err
	}
	isFenced, err := source.isFenced(ctx)
	if err == nil && !isFenced {
		return fmt.Errorf("another session has granted CONNECT on the %s again", source.side)
	}
	return err
}

// sequenceBatch limits the sequences, and so the locks, of one statement.
const sequenceBatch = 1000

// copySequences gives the destination's sequences the state of the source's. Subscriptions do not carry them.
func copySequences(ctx context.Context, source, destination *database) error {
	// format would quote only the keywords of the source's version.
	all, err := source.list(ctx, `SELECT format('"%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""'))
		FROM `+userRelations+` r WHERE relkind = 'S'`)
	if err != nil {
		return err
	}
	for names := range slices.Chunk(all, sequenceBatch) {
		values, called, err := source.readSequences(ctx, names)
		if err != nil {
			return err
		}
		_, err = destination.Exec(ctx, `SELECT count(setval(name::regclass, value, called))
			FROM unnest($1::text[], $2::bigint[], $3::bool[]) s(name, value, called)`, names, values, called)
		if err != nil {
			return destination.wrap(fmt.Errorf("set the sequences: %w", err))
		}
	}
	return nil
}

// readSequences returns the arguments of setval for sequences.
func (d *database) readSequences(ctx context.Context, names []string) (values []int64, called []bool, err error) {
	var last []*int64
	err = d.QueryRow(ctx, `SELECT array_agg(pg_sequence_last_value(name::regclass) ORDER BY n)
		FROM unnest($1::text[]) WITH ORDINALITY s(name, n)`, names).Scan(&last)
	if err != nil {
		return nil, nil, d.wrap(fmt.Errorf("read the sequences: %w", err))
	}
	values = make([]int64, len(names))
	called = make([]bool, len(names))
	// That function returns no value for a sequence that was restarted at any value, but not called since. Such a sequence
	// is read directly, which takes longer.
	var uncalled []int
	var queries []string
	for i, value := range last {
		if value == nil {
			uncalled = append(uncalled, i)
			queries = append(queries, "SELECT last_value FROM "+names[i])
			continue
		}
		values[i] = *value
		called[i] = true
	}
	if len(uncalled) == 0 {
		return values, called, nil
	}
	results, err := d.PgConn().Exec(ctx, strings.Join(queries, "; ")).ReadAll()
	if err != nil {
		return nil, nil, d.wrap(fmt.Errorf("read the sequences: %w", err))
	}
	for i, result := range results {
		if _, err := fmt.Sscan(string(result.Rows[0][0]), &values[uncalled[i]]); err != nil {
			return nil, nil, err
		}
	}
	return values, called, nil
}
