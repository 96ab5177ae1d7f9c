package logical

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
)

const (
	// maxBucketBits bounds the memory for the digests of one scan. Each further scan may have twice as many groups.
	maxBucketBits = 16
	// maxListedRows is the number of rows up to which differing buckets are compared key by key.
	maxListedRows = 100_000
	// maxSuspects limits the differing buckets or keys that are all examined. Of more, only sampledSuspects are, which
	// can show a difference but proves no equality.
	maxSuspects, sampledSuspects = 20_000, 100

	// samplingTime is the length of one round of samples.
	samplingTime = 50 * time.Millisecond
	// A group differs if it has not changed on the source for quietRounds. The destination has then been read after a
	// drain, and before a reading of the source that shows the same state as the one before that drain.
	quietRounds = 3
	// It also differs if the source has had the same number of rows for steadyRounds, and the destination never has.
	steadyRounds = 10
	// Groups that keep changing are sampled for maxRounds, or for maxSamplingTime if the rounds take long.
	maxRounds       = 100
	maxSamplingTime = 5 * time.Minute
)

// errTooBusy marks a comparison that is repeated, because too many rows have changed between its two snapshots.
var errTooBusy = errors.New("too many rows have changed at once")

// compareBusy compares a table that may be written to, without any lock that would delay a writer. It returns the number
// of its rows, and the description of a difference or an empty string.
//
// It compares two snapshots that are taken at almost the same time. The keys that differ, the suspects, are those of the
// commits in between, and of any real difference. Each must then be seen in the same state on both sides.
func (c *comparer) compareBusy(ctx context.Context, table relation) (rows int64, difference string, err error) {
	source, destination := c.sides()
	t := digesterOf(table, source, destination)
	if err := c.drain(ctx, source, destination); err != nil {
		return 0, "", err
	}
	// The lock precedes the snapshot, which would show a truncated table as empty. The settings select a hash table that
	// fits in memory, instead of a sort of all rows.
	begin := "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL work_mem = '48MB'; SET LOCAL enable_sort = off; " +
		"LOCK ONLY " + t.qualified() + " IN ACCESS SHARE MODE"
	// The destination's snapshot comes first, so that no later insertion can take the place of a row that it lacks.
	err = inOrder(ctx, c.sourceReader.statement(begin), c.destinationReader.statement(begin+"; SELECT 1"))
	if err != nil {
		return 0, "", err
	}
	var pages uint64
	err = c.sourceReader.get(ctx, "SELECT pg_relation_size("+literal(t.qualified())+") / current_setting('block_size')::int", &pages)
	if err != nil {
		return 0, "", err
	}
	found, err := c.findSuspects(ctx, t, min(bits.Len64(pages)+1, maxBucketBits))
	if err != nil {
		return 0, "", err
	}
	// The destination's lock must not stop its worker. The source's snapshot is still needed.
	if err := c.destinationReader.run(ctx, "ROLLBACK"); err != nil {
		return 0, "", err
	}
	difference, err = c.examine(ctx, t, found)
	if err != nil {
		return 0, "", err
	}
	return found.sourceRows, difference, c.sourceReader.run(ctx, "ROLLBACK")
}

// suspects are the keys whose rows differ between two snapshots.
type suspects struct {
	keys []string
	// isSample is set if there are further ones.
	isSample                    bool
	sourceRows, destinationRows int64
}

// findSuspects compares the readers' snapshots by buckets. It divides the differing buckets until they have few rows, and
// then compares those by key. A table without a difference is thus read once.
func (c *comparer) findSuspects(ctx context.Context, t digester, bucketBits int) (found suspects, err error) {
	rows := allRows
	// narrow selects the differing groups, and returns the number of their rows.
	narrow := func(by grouping) (count int64, err error) {
		want, have, err := onBoth(c.sourceReader, c.destinationReader, func(d *database) (map[string]groupState, error) {
			return d.readGroups(ctx, t, by, rows)
		})
		if err != nil {
			return 0, err
		}
		if rows.grouping == asWhole {
			found.sourceRows = countRows(want)
			found.destinationRows = countRows(have)
		}
		rows = selection{by, differingGroups(want, have)}
		if len(rows.groups) > maxSuspects {
			rows.groups = rows.groups[:sampledSuspects]
			found.isSample = true
		}
		for _, name := range rows.groups {
			count += max(want[name].Rows, have[name].Rows)
		}
		return count, nil
	}
	// Identical rows stay in one bucket, however many bits it has.
	const mostBits = 40
	for {
		count, err := narrow(t.byBucket(bucketBits))
		if err != nil || count == 0 {
			return found, err
		}
		if count <= maxListedRows || bucketBits >= mostBits {
			break
		}
		bucketBits += maxBucketBits + 1 - bits.Len(uint(len(rows.groups)))
	}
	_, err = narrow(t.byKey())
	found.keys = rows.groups
	return found, err
}

func countRows(groups map[string]groupState) (rows int64) {
	for _, state := range groups {
		rows += state.Rows
	}
	return rows
}

func differingGroups(want, have map[string]groupState) (names []string) {
	for name, state := range want {
		if state.digest != have[name].digest {
			names = append(names, name)
		}
	}
	for name := range have {
		if _, exists := want[name]; !exists {
			names = append(names, name)
		}
	}
	return names
}

// examine returns the description of a real difference among the suspects, or an empty string.
func (c *comparer) examine(ctx context.Context, t digester, found suspects) (string, error) {
	if len(found.keys) == 0 {
		return "", nil
	}
	rows := selection{t.byKey(), found.keys}
	difference, err := c.awaitAgreement(ctx, t, rows, found)
	switch {
	case err != nil || difference != "":
		return difference, err
	case found.isSample:
		return "", fmt.Errorf("%s: %w", t, errTooBusy)
	}
	// A row that has left its key agrees there, even if the destination has never had it. Only the whole table shows that.
	hasMoved, err := c.hasKeyChanged(ctx, t, rows)
	if err != nil || !hasMoved {
		return "", err
	}
	return c.awaitAgreement(ctx, t, allRows, found)
}

// groupHistory has the states in which a group of rows was seen.
type groupHistory struct {
	onSource, onDestination map[digest]bool
	// latest is the last state on the source, which it has had in all samples since round quietSince.
	latest     groupState
	quietSince int
	// steadySince is the same for its number of rows. destinationRows has the numbers that the destination has had.
	steadySince     int
	destinationRows map[int64]bool
}

// differs reports whether the samples up to a round show a real difference, given that they have not agreed.
func (h *groupHistory) differs(round int) bool {
	isQuiet := round-h.quietSince+1 >= quietRounds
	isSteady := round-h.steadySince+1 >= steadyRounds
	return isQuiet || isSteady && !h.destinationRows[h.latest.Rows]
}

// add records the samples of one round for the group with a name, and reports whether both sides have had the same state.
func (h *groupHistory) add(name string, round int, source, destination []map[string]groupState) (agrees bool) {
	for _, sample := range source {
		state := sample[name]
		if state.Rows != h.latest.Rows {
			h.steadySince = round
		}
		if state != h.latest {
			h.latest = state
			h.quietSince = round
		}
		h.onSource[state.digest] = true
		agrees = agrees || h.onDestination[state.digest]
	}
	for _, sample := range destination {
		state := sample[name]
		h.onDestination[state.digest] = true
		h.destinationRows[state.Rows] = true
		agrees = agrees || h.onSource[state.digest]
	}
	return agrees
}

// awaitAgreement samples the selected groups on both sides, until each was seen in the same state on both. The destination
// passes through the states of the source, so even a row that changes with every commit is soon seen in one of them. It
// returns the description of a difference, or an empty string.
func (c *comparer) awaitAgreement(ctx context.Context, t digester, rows selection, found suspects) (string, error) {
	source, destination := c.sides()
	histories := map[string]*groupHistory{}
	for _, name := range rows.groups {
		histories[name] = &groupHistory{
			onSource: map[digest]bool{}, onDestination: map[digest]bool{}, destinationRows: map[int64]bool{},
		}
	}
	deadline := time.Now().Add(maxSamplingTime)
	for round := 0; round < maxRounds && (round < 2*quietRounds || time.Now().Before(deadline)); round++ {
		want, have, err := c.sampleRound(ctx, t, rows, round)
		if err != nil {
			return "", err
		}
		maps.DeleteFunc(histories, func(name string, h *groupHistory) bool {
			agrees := h.add(name, round, want, have)
			if t.hasIdenticalRows(rows) {
				before, after := want[0][name], want[1][name]
				return before == after && after.digest == have[0][name].digest
			}
			return agrees
		})
		if len(histories) == 0 {
			return "", nil
		}
		rows.groups = slices.Collect(maps.Keys(histories))
		isUndecided := func(name string) bool { return !histories[name].differs(round) }
		if differing := slices.DeleteFunc(slices.Clone(rows.groups), isUndecided); len(differing) > 0 {
			rows.groups = differing
			return describeDifference(ctx, source, destination, t, rows, found.sourceRows, found.destinationRows)
		}
	}
	return fmt.Sprintf("%s has rows that keep changing, and that were never equal on both sides%s", t, toAccept(t.rowsName())), nil
}

// hasIdenticalRows reports whether each of the selected groups consists of identical rows. Its state is then only their
// number, which a destination that lacks one of them reaches with the next insertion. Such a group agrees only while it
// does not change on the source.
func (t digester) hasIdenticalRows(rows selection) bool {
	return len(t.Key) == 0 && rows.grouping != asWhole
}

// sampleRound drains, and samples the selected groups on both sides. For identical rows, it reads the destination once,
// and the source before the drain and at the end.
func (c *comparer) sampleRound(
	ctx context.Context, t digester, rows selection, round int,
) (want, have []map[string]groupState, err error) {
	source, destination := c.sides()
	drain := func(ctx context.Context) error { return c.drain(ctx, source, destination) }
	if t.hasIdenticalRows(rows) {
		read := func(d *database, samples *[]map[string]groupState) func(context.Context) error {
			return func(ctx context.Context) error {
				states, err := d.readGroups(ctx, t, rows.grouping, rows)
				*samples = append(*samples, states)
				return err
			}
		}
		if round > 0 {
			clock.Sleep(ctx, samplingTime) // the rounds must not all fall into one burst of writes
		}
		err = inOrder(ctx, read(source, &want), drain, read(destination, &have), read(source, &want))
		return want, have, err
	}
	if err := drain(ctx); err != nil {
		return nil, nil, err
	}
	return onBoth(source, destination, func(d *database) ([]map[string]groupState, error) {
		// Most suspects agree at once, and need only one sample.
		return d.sample(ctx, t, rows, time.Duration(min(round, 1))*samplingTime)
	})
}

// sample reads the selected groups again and again for some time, and at least once.
func (d *database) sample(ctx context.Context, t digester, rows selection, duration time.Duration) ([]map[string]groupState, error) {
	var samples []map[string]groupState
	for began := time.Now(); len(samples) == 0 || time.Since(began) < duration; {
		states, err := d.readGroups(ctx, t, rows.grouping, rows)
		if err != nil {
			return nil, err
		}
		samples = append(samples, states)
	}
	return samples, nil
}

// hasKeyChanged reports whether an update may have given another key to one of the selected rows of the source's snapshot.
// Every update of a table without a key does so.
//
// currtid2 follows the updates of a row to its latest version, and returns its argument if the row was deleted. The
// snapshot keeps those versions from being removed. See heap_get_latest_tid in PostgreSQL's heapam.c.
func (c *comparer) hasKeyChanged(ctx context.Context, t digester, rows selection) (bool, error) {
	source, _ := c.sides()
	var places, keys []string
	err := c.sourceReader.QueryRow(ctx, fmt.Sprintf("SELECT array_agg(t.ctid::text), array_agg(%s) FROM ONLY %s t WHERE %s",
		t.key(), t.qualified(), rows.isIn), pgx.QueryExecModeExec, rows.groups).Scan(&places, &keys)
	if err != nil {
		return false, source.wrap(err)
	}
	// A version that is newer than the statement's snapshot has no key yet, so its row is looked up again.
	query := fmt.Sprintf(`SELECT coalesce(bool_or(now <> key COLLATE "C"), false), array_agg(place::text) FILTER (WHERE now IS NULL),
			array_agg(key) FILTER (WHERE now IS NULL)
		FROM (SELECT place, key, currtid2(%s, place) FROM unnest($1::text[]::tid[], $2::text[]) s(place, key)
			OFFSET 0) s(place, key, latest)
		LEFT JOIN LATERAL (SELECT %s FROM ONLY %s t WHERE t.ctid = s.latest OFFSET 0) n(now) ON true WHERE latest <> place`,
		literal(t.qualified()), t.key(), t.qualified())
	for range maxRounds {
		var hasChanged bool
		if err := source.QueryRow(ctx, query, pgx.QueryExecModeExec, places, keys).Scan(&hasChanged, &places, &keys); err != nil {
			return false, source.wrap(err)
		}
		if hasChanged || len(places) == 0 {
			return hasChanged, nil
		}
	}
	return true, nil
}
