package logical

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Drain gates Migration.Serving, and returns nil when the other side has all its changes and sequence values, safe
// from a failover. Both sides are gated then, and may be after an error too; only Open ends that.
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
	compared, err := l.prepareCutover(checking)
	if err != nil {
		return withCause(checking, err)
	}

	paused, cancel := context.WithTimeoutCause(ctx, timeout, timedOut)
	defer cancel()
	hold(paused)
	return withCause(paused, l.cutOver(paused, compared))
}

// withCause replaces the error of a statement that a timeout has interrupted.
func withCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); err != nil && cause != nil && !strings.Contains(err.Error(), cause.Error()) {
		return cause
	}
	return err
}

// compared is what the preparation of a cutover has found equal on both sides, apart from the replicated rows.
type compared struct {
	relations []relation
	// unreplicated are the tables among them that no subscription carries. versions has the result of readVersions from
	// before their comparison.
	unreplicated []relation
	versions     []string
}

// prepareCutover does everything that needs no gate, so that a cutover which cannot succeed disturbs no application.
func (l *Link) prepareCutover(ctx context.Context) (compared, error) {
	if err := l.connect(ctx); err != nil {
		return compared{}, err
	}
	source, destination := l.sides()
	for _, d := range []*database{source, destination} {
		// This fails if a slot is lost, or retains too much WAL.
		if _, err := d.checkSlots(ctx); err != nil {
			return compared{}, err
		}
	}
	catchUp := func(ctx context.Context) error { return l.drain(ctx, source, destination) }
	err := inOrder(ctx,
		l.attachForward,
		l.attachReverse,
		source.requireNoUnstoppableWrites,
		source.requireSameSchema,
		destination.closeDatabase,
		destination.saveBaseline, // from now on, a change of its schema matters for the way back
		l.checkWayBack,
		catchUp)
	if err != nil {
		return compared{}, err
	}
	result, err := l.compareUnreplicated(ctx)
	if err != nil {
		return compared{}, err
	}
	// The first pass has worked off the lag, and this one takes whatever has accumulated meanwhile.
	return result, catchUp(ctx)
}

// compareUnreplicated returns an error unless both sides have the same relations, with the same rows in those that no
// subscription carries. The latest comparison may be old, and the baseline does not cover the tables of extensions.
func (l *Link) compareUnreplicated(ctx context.Context) (result compared, err error) {
	source, _ := l.sides()
	relations, differences, err := l.compareRelations(ctx)
	if err != nil {
		return result, err
	}
	if len(differences) > 0 {
		return result, errors.New(strings.Join(firstOf(differences), "; "))
	}
	if err := requirePublished(relations); err != nil {
		return result, err
	}
	tables := l.migration.tablesAmong(relations)
	result = compared{relations: relations, unreplicated: slices.DeleteFunc(tables, relation.isReplicated)}
	if result.versions, err = source.readVersions(ctx, result.unreplicated); err != nil {
		return result, err
	}
	return result, l.requireEqual(ctx, result.unreplicated)
}

// requireEqual returns an error unless tables that are not replicated have the same rows on both sides.
func (l *Link) requireEqual(ctx context.Context, tables []relation) error {
	source, destination := l.sides()
	for _, table := range tables {
		_, difference, err := compareUnreplicated(ctx, source, destination, table)
		if err != nil {
			return err
		}
		if difference != "" {
			return fmt.Errorf("the tables of extension %s are not replicated, and %s", table.Extension, difference)
		}
	}
	return nil
}

// readVersions returns a text for each table that changes with every write to it. That takes less time than a digest.
func (d *database) readVersions(ctx context.Context, tables []relation) ([]string, error) {
	if len(tables) == 0 {
		return nil, nil
	}
	queries := make([]string, len(tables))
	for i, table := range tables {
		queries[i] = "(SELECT concat(count(*), ' ', sum(hashtext(xmin::text))) FROM ONLY " + table.qualified() + ")"
	}
	var versions []string
	err := d.get(ctx, "SELECT ARRAY["+commas(queries)+"]", &versions)
	return versions, err
}

// confirm returns an error unless the result of Link.compareUnreplicated still holds for the gated source.
func (c compared) confirm(ctx context.Context, l *Link) error {
	source, _ := l.sides()
	relations, err := source.relationNames(ctx)
	if err != nil {
		return err
	}
	known := byName(c.relations)
	for _, r := range relations {
		if known[r.qualified()].OID != r.OID && !l.migration.isLeftBehind(r) {
			return fmt.Errorf("%s has just been created on the %s", r, source.side)
		}
	}
	versions, err := source.readVersions(ctx, c.unreplicated)
	if err != nil {
		return err
	}
	var changed []relation
	for i, table := range c.unreplicated {
		if versions[i] != c.versions[i] {
			changed = append(changed, table)
		}
	}
	return l.requireEqual(ctx, changed)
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
func (l *Link) cutOver(ctx context.Context, prepared compared) error {
	source, destination := l.sides()
	err := inOrder(ctx,
		source.closeDatabase,
		// The checks are repeated, because the application may have acted since the preparation.
		source.requireNoUnstoppableWrites,
		source.requireSameSchema,
		l.drainAndEndSenders)
	if err != nil {
		return err
	}
	if err := prepared.confirm(ctx, l); err != nil {
		return err
	}
	if err := copySequences(ctx, source, destination, l.migration.sequencesAmong(prepared.relations)); err != nil {
		return err
	}
	// No failover of the destination may lose the changes that it has applied.
	if err := destination.awaitDurable(ctx, func(t *token) { t.Drained = true }); err != nil {
		return err
	}
	if source.side == OnCluster {
		// Its gate must survive a failover too.
		if err := source.awaitDurable(ctx, nil); err != nil {
			return err
		}
	}
	isGated, err := source.isGated(ctx)
	if err != nil || isGated {
		return err
	}
	return fmt.Errorf("another session has granted CONNECT on the %s again", source.side)
}

// drainAndEndSenders drains the gated source. It then ends the WAL senders of other consumers, which the gate has
// spared, although their connections can execute SQL too.
func (l *Link) drainAndEndSenders(ctx context.Context) error {
	source, destination := l.sides()
	if err := l.drain(ctx, source, destination); err != nil {
		return err
	}
	const allSessions = "true"
	hadSenders, err := source.endSessions(ctx, allSessions)
	if err != nil || !hadSenders {
		return err
	}
	return l.drain(ctx, source, destination)
}
