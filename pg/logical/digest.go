package logical

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// digest summarizes some rows of a table, in any order.
type digest struct {
	Rows int64
	// Sum is that of a 64-bit hash of each row's text.
	Sum string
}

// digester builds the queries that summarize one table, which they call t. Both sides run the same queries.
type digester struct {
	relation
	// converts is set if the sides have different encodings. Text is then hashed as UTF-8, which is slower.
	converts bool
}

// digesterOf returns the digester of a table, without the columns whose differences are accepted.
func digesterOf(table relation, source, destination *database) digester {
	t := digester{relation: table, converts: source.encoding() != destination.encoding()}
	t.Columns = nil
	t.Types = nil
	for i, column := range table.Columns {
		switch {
		case !source.migration.leaves(table.columnName(column)):
			t.Columns = append(t.Columns, column)
			t.Types = append(t.Types, table.Types[i])
		case slices.Contains(table.Key, column):
			t.Key = nil
		}
	}
	return t
}

func (t digester) hash(text string) string {
	if t.converts {
		text = "encode(convert_to(" + text + ", 'UTF8'), 'hex')"
	}
	return `hashtextextended(` + text + ` COLLATE "C", 0)`
}

func (t digester) rowHash() string { return t.hash("ROW(" + columnList("t.", t.Columns) + ")::text") }

// key returns the text that identifies a row: an array literal of its key, or the row's hash if the table has none.
func (t digester) key() string {
	if len(t.Key) == 0 {
		return t.rowHash() + "::text"
	}
	values := make([]string, len(t.Key))
	for i, column := range t.Key {
		// Unlike a cast, which the owner of a type can define, this calls only the type's output function.
		values[i] = "format('%s', t." + ident(column) + `) COLLATE "C"`
	}
	return "ARRAY[" + commas(values) + "]::text"
}

// grouping divides the rows of a table into groups, each of which has a text as its name.
type grouping struct {
	// name is the expression for the group of a row. It need not be of type text.
	name string
	// isIn is the condition that a row belongs to one of the groups in the array $1.
	isIn string
}

// asWhole has one group with all rows.
var asWhole = grouping{name: "0::bigint", isIn: "$1::text[] IS NOT NULL"}

// wholeTable names that group.
var wholeTable = []string{"0"}

// byBucket groups the rows by the given number of bits of their key's hash.
func (t digester) byBucket(bits int) grouping {
	hash := t.rowHash()
	if len(t.Key) > 0 {
		hash = t.hash(t.key())
	}
	bucket := fmt.Sprintf("(%s & %d)", hash, 1<<bits-1)
	return grouping{name: bucket, isIn: bucket + " IN (SELECT unnest($1::text[])::bigint)"}
}

// byKey has a group for each key. Its condition can use the key's index.
func (t digester) byKey() grouping {
	if len(t.Key) == 0 {
		return grouping{name: t.key(), isIn: t.rowHash() + " IN (SELECT unnest($1::text[])::bigint)"}
	}
	values := make([]string, len(t.Key))
	for i, column := range t.Key {
		values[i] = parseAs(fmt.Sprintf("key[%d]", i+1), t.Types[slices.Index(t.Columns, column)]) + " AS " + ident(column)
	}
	keys := "SELECT " + commas(values) + " FROM (SELECT unnest($1::text[])::text[]) s(key) OFFSET 0"
	matches := t.hasKey(func(_ int, column string) string { return "k." + ident(column) })
	return grouping{name: t.key(), isIn: "EXISTS (SELECT FROM (" + keys + ") k WHERE " + matches + ")"}
}

// parseAs returns an expression that passes a text to the input function of a type. A cast could instead call a function
// of the type's owner.
func parseAs(text, typeName string) string {
	const parse = "(SELECT %s FROM jsonb_to_record(jsonb_build_object('v', %s)) r(v %s))"
	if strings.HasSuffix(typeName, "[]") {
		return fmt.Sprintf(parse, "v", text, typeName)
	}
	// Outside an array, a value of type jsonb would become a JSON string.
	return fmt.Sprintf(parse, "v[1]", "ARRAY["+text+"]::text", typeName+"[]")
}

// selection is the rows in some groups.
type selection struct {
	grouping
	groups []string
}

var allRows = selection{asWhole, wholeTable}

// groupState is the state of a group of rows on one side. It is zero if the group has no rows.
type groupState struct {
	digest
	// Writers changes with each write to the group. It is comparable only on the same side.
	Writers string
}

// readGroups returns the states of the groups into which by divides the selected rows.
func (d *database) readGroups(ctx context.Context, t digester, by grouping, rows selection) (map[string]groupState, error) {
	writers := "''"
	if by == rows.grouping { // other groupings only lead to these groups, which is not worth the time
		writers = "sum(t.xmin::text::bigint)::text"
	}
	found, _ := d.Query(ctx, fmt.Sprintf(`SELECT name::text, count, sum::text, writers FROM (
			SELECT %s, count(*), sum(%s), %s FROM ONLY %s t WHERE %s GROUP BY 1) g(name, count, sum, writers)`,
		by.name, t.rowHash(), writers, t.qualified(), rows.isIn), pgx.QueryExecModeExec, rows.groups)
	states := map[string]groupState{}
	var name string
	var state groupState
	_, err := pgx.ForEachRow(found, []any{&name, &state.Rows, &state.Sum, &state.Writers}, func() error {
		states[name] = state
		return nil
	})
	if err != nil {
		return nil, d.wrap(fmt.Errorf("read %s: %w", t, err))
	}
	return states, nil
}

// onBoth calls read for two sessions at once.
func onBoth[T any](source, destination *database, read func(*database) (T, error)) (want, have T, err error) {
	// Neither call is canceled if the other fails, because that would close its session.
	var group errgroup.Group
	group.Go(func() (err error) {
		want, err = read(source)
		return err
	})
	group.Go(func() (err error) {
		have, err = read(destination)
		return err
	})
	err = group.Wait()
	return want, have, err
}

// readDigests reads a whole table once on each side. Equal digests are proof, whenever each of them was read.
func readDigests(ctx context.Context, source, destination *database, t digester) (want, have digest, err error) {
	return onBoth(source, destination, func(d *database) (found digest, err error) {
		query := fmt.Sprintf("SELECT count(*), coalesce(sum(%s), 0)::text FROM ONLY %s t", t.rowHash(), t.qualified())
		if err := d.get(ctx, query, &found.Rows, &found.Sum); err != nil {
			return found, fmt.Errorf("read %s: %w", t, err)
		}
		return found, nil
	})
}

// columnDigests has the number of some rows, and the sum of their hashes for each column.
type columnDigests struct {
	rows int64
	sums []string
}

// readColumns returns the digests of the selected rows in a table that has the columns of t.
func (d *database) readColumns(ctx context.Context, t digester, table string, rows selection) (found columnDigests, err error) {
	sums := make([]string, len(t.Columns))
	for i, column := range t.Columns {
		// With the key, values that two rows have exchanged are a difference too.
		text := "ROW(" + columnList("t.", append(slices.Clone(t.Key), column)) + ")::text"
		sums[i] = "coalesce(sum(" + t.hash(text) + "), 0)::text"
	}
	query := fmt.Sprintf("SELECT count(*), ARRAY[%s]::text[] FROM ONLY %s t WHERE %s", commas(sums), table, rows.isIn)
	err = d.QueryRow(ctx, query, pgx.QueryExecModeExec, rows.groups).Scan(&found.rows, &found.sums)
	return found, d.wrap(err)
}

// differingColumns returns the columns of t whose digests differ.
func (t digester) differingColumns(want, have columnDigests) (columns []string) {
	for i, column := range t.Columns {
		if want.sums[i] != have.sums[i] {
			columns = append(columns, column)
		}
	}
	return columns
}

// describeDifference describes a table whose selected rows differ. sourceRows and destinationRows count all of its rows.
// The text has no values, because it becomes part of the cluster state.
func describeDifference(
	ctx context.Context, source, destination *database, t digester, rows selection, sourceRows, destinationRows int64,
) (string, error) {
	want, have, err := onBoth(source, destination, func(d *database) (columnDigests, error) {
		return d.readColumns(ctx, t, t.qualified(), rows)
	})
	if err != nil {
		return "", err
	}
	columns := t.differingColumns(want, have)
	isKey := func(column string) bool { return slices.Contains(t.Key, column) }
	hasSameRows := want.rows == have.rows && !slices.ContainsFunc(columns, isKey)
	switch {
	case hasSameRows && len(columns) > 0:
		entries := make([]string, len(columns))
		for i, column := range columns {
			entries[i] = t.columnName(column)
		}
		if len(entries) > maxListed {
			entries = []string{t.rowsName()}
		}
		return fmt.Sprintf("%s has other values on the %s, in column %s%s",
			t, destination.side, commas(firstOf(columns)), toAccept(entries...)), nil
	case sourceRows != destinationRows:
		return fmt.Sprintf("%s has %d rows on the %s, and %d on the %s%s",
			t, sourceRows, source.side, destinationRows, destination.side, toAccept(t.rowsName())), nil
	}
	return fmt.Sprintf("%s has other rows on the %s%s", t, destination.side, toAccept(t.rowsName())), nil
}
