package logical

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// sequenceState has the arguments of setval.
type sequenceState struct {
	value  int64
	called bool
}

// isAheadOf reports whether a sequence in state s has handed out values that it would repeat in state other.
func (s sequenceState) isAheadOf(other sequenceState, descends bool) bool {
	if s.value == other.value {
		return s.called && !other.called
	}
	return s.value > other.value != descends
}

// sequenceBatch limits the sequences, and so the locks, of one statement.
const sequenceBatch = 1000

// sequencesAmong returns the sequences among relations that are not left behind.
func (m *Migration) sequencesAmong(relations []relation) []relation {
	return slices.DeleteFunc(slices.Clone(relations), func(r relation) bool { return r.Kind != kindSequence || m.isLeftBehind(r) })
}

// copySequences gives the destination's sequences the state of the source's. Subscriptions do not carry them.
func copySequences(ctx context.Context, source, destination *database, sequences []relation) error {
	var ordinary, ofExtensions []relation
	for _, r := range sequences {
		if r.Extension == "" {
			ordinary = append(ordinary, r)
		} else {
			ofExtensions = append(ofExtensions, r)
		}
	}
	for batch := range slices.Chunk(ordinary, sequenceBatch) {
		states, err := source.readSequences(ctx, batch)
		if err != nil {
			return err
		}
		if err := destination.setSequences(ctx, batch, states); err != nil {
			return err
		}
	}
	// The origin's role usually cannot set these, which matters only if they have changed.
	differs := func(_ relation, want, have sequenceState) bool { return want != have }
	return copySequencesIf(ctx, source, destination, ofExtensions, differs)
}

// advanceSequences is like copySequences for all sequences that both sides have, but sets none of them back.
func advanceSequences(ctx context.Context, source, destination *database) error {
	want, err := source.relationNames(ctx)
	if err != nil {
		return err
	}
	have, err := destination.relationNames(ctx)
	if err != nil {
		return err
	}
	others := byName(have)
	shared := slices.DeleteFunc(source.migration.sequencesAmong(want), func(r relation) bool {
		return others[r.qualified()].Kind != kindSequence
	})
	isAhead := func(r relation, want, have sequenceState) bool { return want.isAheadOf(have, r.Descends) }
	return copySequencesIf(ctx, source, destination, shared, isAhead)
}

func copySequencesIf(
	ctx context.Context, source, destination *database, sequences []relation, copies func(r relation, want, have sequenceState) bool,
) error {
	for batch := range slices.Chunk(sequences, sequenceBatch) {
		want, err := source.readSequences(ctx, batch)
		if err != nil {
			return err
		}
		have, err := destination.readSequences(ctx, batch)
		if err != nil {
			return err
		}
		var selected []relation
		var states []sequenceState
		for i, r := range batch {
			if copies(r, want[i], have[i]) {
				selected = append(selected, r)
				states = append(states, want[i])
			}
		}
		if err := destination.setSequences(ctx, selected, states); err != nil {
			return err
		}
	}
	return nil
}

func qualifiedNames(relations []relation) []string {
	names := make([]string, len(relations))
	for i, r := range relations {
		names[i] = r.qualified()
	}
	return names
}

func (d *database) setSequences(ctx context.Context, sequences []relation, states []sequenceState) error {
	values := make([]int64, len(states))
	called := make([]bool, len(states))
	for i, s := range states {
		values[i] = s.value
		called[i] = s.called
	}
	_, err := d.Exec(ctx, `SELECT count(setval(name::regclass, value, called))
		FROM unnest($1::text[], $2::bigint[], $3::bool[]) s(name, value, called)`, qualifiedNames(sequences), values, called)
	if err != nil {
		return d.wrap(fmt.Errorf("set the sequences: %w", err))
	}
	return nil
}

func (d *database) readSequences(ctx context.Context, sequences []relation) ([]sequenceState, error) {
	names := qualifiedNames(sequences)
	var last []*int64
	err := d.QueryRow(ctx, `SELECT array_agg(pg_sequence_last_value(name::regclass) ORDER BY n)
		FROM unnest($1::text[]) WITH ORDINALITY s(name, n)`, names).Scan(&last)
	if err != nil {
		return nil, d.wrap(fmt.Errorf("read the sequences: %w", err))
	}
	states := make([]sequenceState, len(names))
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
		states[i] = sequenceState{value: *value, called: true}
	}
	if len(uncalled) == 0 {
		return states, nil
	}
	results, err := d.PgConn().Exec(ctx, strings.Join(queries, "; ")).ReadAll()
	if err != nil {
		return nil, d.wrap(fmt.Errorf("read the sequences: %w", err))
	}
	for i, result := range results {
		if _, err := fmt.Sscan(string(result.Rows[0][0]), &states[uncalled[i]].value); err != nil {
			return nil, err
		}
	}
	return states, nil
}
