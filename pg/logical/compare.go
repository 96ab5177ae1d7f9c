package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/session"
)

// Comparison is the result of Migration.Compare.
type Comparison struct {
	// Tables and Rows count what was compared.
	Tables int
	Rows   int64
	// Differences describes the first objects that differ.
	Differences []string
}

const (
	// A table up to smallTable is first compared as a whole, which is cheaper if nothing is written to it.
	smallTable = 8 * pg.MB
	// A table is compared again for retryTime, and at least minAttempts times, while that gives way to the application.
	retryTime     = 5 * time.Minute
	retryInterval = time.Second
	minAttempts   = 3
)

// comparer holds the sessions of one comparison.
type comparer struct {
	*Link
	// The readers hold snapshots, and watcher looks for statements that wait for the source's locks. All are nil while
	// not connected.
	sourceReader, destinationReader, watcher *database
}

// Compare proves, while the application writes, that every relation with storage is equal on both sides or is left
// behind. Link.Maintain must run meanwhile. Compare returns an error if it cannot finish.
//
// A change of the schema of Migration.Serving is an error unless acceptSchema is set. In that case, tables that were
// created on both sides begin to be replicated, and the present schema becomes the baseline once the comparison has passed.
func (m *Migration) Compare(ctx context.Context, acceptSchema bool) (result Comparison, err error) {
	c := comparer{Link: m.Link()}
	defer c.closeAll()
	if err := c.connectAll(ctx); err != nil {
		return result, err
	}
	source, destination := c.sides()
	if err := source.checkSchema(ctx, acceptSchema); err != nil {
		return result, err
	}
	relations, differences, err := c.compareRelations(ctx)
	if err != nil || len(differences) > 0 {
		return Comparison{Differences: firstOf(differences)}, err
	}
	m.report("catching up", 0, 0)
	if err := c.drain(ctx, source, destination); err != nil {
		return result, err
	}
	if !acceptSchema {
		if err := requirePublished(relations); err != nil {
			return result, err
		}
		return c.compareRows(ctx, relations)
	}

	if err := c.givingWay(ctx, c.replicateNewTables); err != nil {
		return result, err
	}
	source, _ = c.sides() // the sessions may have been replaced
	before, err := source.list(ctx, source.fingerprintLines())
	if err != nil {
		return result, err
	}
	// The statement to which that has given way may have changed a table.
	relations, differences, err = c.compareRelations(ctx)
	if err != nil || len(differences) > 0 {
		return Comparison{Differences: firstOf(differences)}, err
	}
	if err := requirePublished(relations); err != nil {
		return result, err
	}
	result, err = c.compareRows(ctx, relations)
	if err != nil || len(result.Differences) > 0 {
		return result, err
	}
	source, _ = c.sides()
	return result, source.acceptSchema(ctx, before)
}

// checkSchema returns an error if the schema has changed. If that is accepted, the new schema must instead meet the
// requirements that were checked before the copy.
func (d *database) checkSchema(ctx context.Context, isAccepted bool) error {
	if !isAccepted {
		return d.requireSameSchema(ctx)
	}
	var findings Findings
	if err := d.inspectObjects(ctx, &findings); err != nil {
		return err
	}
	return findings.err()
}

// acceptSchema makes the present schema the baseline, if it still has the given result of fingerprintLines.
func (d *database) acceptSchema(ctx context.Context, compared []string) error {
	return d.claim(ctx, func() error {
		if err := d.replaceBaseline(ctx); err != nil {
			return err
		}
		stored, err := d.list(ctx, d.baselineLines())
		if err != nil {
			return err
		}
		// A change during the comparison is not covered by it.
		if len(changesBetween(compared, stored)) > 0 {
			return fmt.Errorf("the schema has changed again on the %s", d.side)
		}
		return nil
	})
}

// compareRelations returns the source's relations, and the result of compareDefinitions.
func (l *Link) compareRelations(ctx context.Context) (relations []relation, differences []string, err error) {
	source, destination := l.sides()
	want, have, err := onBoth(source, destination, func(d *database) ([]relation, error) { return d.relations(ctx) })
	if err != nil {
		return nil, nil, err
	}
	markConfigurations(want, have)
	return want, l.migration.compareDefinitions(want, have, destination.side), nil
}

// requirePublished returns an error unless the publication has every table among the source's relations that it should.
func requirePublished(relations []relation) error {
	for _, r := range relations {
		if r.isReplicated() && !r.IsPublished {
			return fmt.Errorf("%s is not replicated, because it is newer than the copy: cut over with --accept-schema", r)
		}
	}
	return nil
}

// tablesAmong returns those of the source's relations whose rows must be equal. The others are left behind, or are
// sequences, which a cutover copies.
func (m *Migration) tablesAmong(relations []relation) []relation {
	return slices.DeleteFunc(slices.Clone(relations), func(r relation) bool {
		return r.Kind != kindTable || m.isLeftBehind(r) || m.leaves(r.rowsName())
	})
}

// compareRows compares the rows of the source's relations.
func (c *comparer) compareRows(ctx context.Context, relations []relation) (Comparison, error) {
	tables := c.migration.tablesAmong(relations)
	result := Comparison{Tables: len(tables)}
	var done, total pg.Bytes
	for _, t := range tables {
		total += t.Size
	}
	var differences []string
	for _, t := range tables {
		c.migration.report("comparing the tables", done, total)
		var rows int64
		var difference string
		err := c.givingWay(ctx, func(ctx context.Context) (err error) {
			rows, difference, err = c.compareTable(ctx, t)
			return err
		})
		if err != nil {
			return Comparison{}, err
		}
		done += t.Size
		if difference != "" {
			differences = append(differences, difference)
			continue
		}
		result.Rows += rows
	}
	result.Differences = firstOf(differences)
	return result, nil
}

// givingWay runs work, which reads tables of the source. It repeats that with new sessions while it gives way to the
// application.
func (c *comparer) givingWay(ctx context.Context, work func(context.Context) error) error {
	deadline := time.Now().Add(retryTime)
	for attempt := 1; ; attempt++ {
		if err := c.connectAll(ctx); err != nil {
			return err
		}
		err := c.watcher.yielding(ctx, work)
		hasGivenWay := errors.Is(err, errYielded) || errors.Is(err, errTooBusy) || session.HasCode(err, lockNotAvailable)
		isOverdue := attempt >= minAttempts && time.Now().After(deadline)
		if !hasGivenWay || isOverdue {
			return err
		}
		// New sessions are the simplest way to end all transactions.
		c.closeAll()
		clock.Sleep(ctx, retryInterval)
	}
}

// compareTable returns the number of a table's rows, and the description of a difference or an empty string.
func (c *comparer) compareTable(ctx context.Context, table relation) (rows int64, difference string, err error) {
	source, destination := c.sides()
	if !table.isReplicated() {
		return compareUnreplicated(ctx, source, destination, table)
	}
	// Without a key, the order of the two snapshots matters.
	if t := digesterOf(table, source, destination); table.Size <= smallTable && len(t.Key) > 0 {
		want, have, err := readDigests(ctx, source, destination, t)
		if err != nil || want == have {
			return want.Rows, "", err
		}
	}
	return c.compareBusy(ctx, table)
}

// compareUnreplicated is compareTable for the table of an extension, which only its owner could publish. It first brings an
// outdated configuration table up to date, as far as it can.
func compareUnreplicated(
	ctx context.Context, source, destination *database, table relation,
) (rows int64, difference string, err error) {
	t := digesterOf(table, source, destination)
	want, have, err := readDigests(ctx, source, destination, t)
	if err != nil || want == have {
		return want.Rows, "", err
	}
	if table.IsConfiguration {
		if err := refreshConfiguration(ctx, source, destination, table); err != nil {
			return 0, "", err
		}
		want, have, err = readDigests(ctx, source, destination, t)
		if err != nil || want == have {
			return want.Rows, "", err
		}
	}
	difference, err = describeDifference(ctx, source, destination, t, allRows, want.Rows, have.Rows)
	return want.Rows, difference, err
}

func (c *comparer) connectAll(ctx context.Context) (err error) {
	if err := c.connect(ctx); err != nil || c.watcher != nil {
		return err
	}
	source, destination := c.sides()
	if c.sourceReader, err = c.migration.connect(ctx, source.side); err != nil {
		return err
	}
	if c.destinationReader, err = c.migration.connect(ctx, destination.side); err != nil {
		return err
	}
	c.watcher, err = c.migration.connect(ctx, source.side)
	return err
}

func (c *comparer) closeAll() {
	c.Close()
	for _, d := range []**database{&c.sourceReader, &c.destinationReader, &c.watcher} {
		(*d).close()
		*d = nil
	}
}
