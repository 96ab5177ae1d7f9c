package derived

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
)

// Compare evaluates the objects of one database on the rows of the old server, under both versions, and returns those
// that have not passed. The new server needs the same schema, but no rows. Both servers must accept writes, because the
// evaluation needs temporary objects, but neither is changed.
//
// Rows that are not reached by the deadline leave their objects pg.Unchecked. The smallest tables come first, and one
// table gets at most half of the remaining time, unless it is the last. Each table is read in its own snapshot, with
// the lock of a SELECT. Compare returns an error if it cannot list the objects, or if a session ends.
func Compare(ctx context.Context, oldConn, newConn *pgx.Conn, deadline time.Time) ([]pg.Suspect, error) {
	objects, err := listObjects(ctx, oldConn, 0)
	if err != nil {
		return nil, err
	}
	newObjects, err := listObjects(ctx, newConn, 0)
	if err != nil {
		return nil, err
	}
	// Each server deparses its own expressions, because the syntax of one version may be invalid in another.
	counterparts := map[[3]string]object{}
	for _, o := range newObjects {
		counterparts[o.key()] = o
	}
	var suspects []pg.Suspect
	var tables [][]*comparison
	for _, o := range objects {
		counterpart, exists := counterparts[o.key()]
		c := &comparison{old: o, new: counterpart}
		switch last := len(tables) - 1; {
		case o.Kind == pg.SuspectTextSearch:
			suspects = append(suspects, o.suspect(pg.Uncheckable, ""))
		case !exists || !slices.Equal(o.Columns, counterpart.Columns):
			suspects = append(suspects, o.suspect(pg.Unchecked, "the new server has another definition"))
		case last >= 0 && tables[last][0].old.TableOID == o.TableOID:
			tables[last] = append(tables[last], c)
		default:
			tables = append(tables, []*comparison{c})
		}
	}
	for i, table := range tables {
		share := time.Until(deadline) / time.Duration(min(2, len(tables)-i))
		found := compareTable(ctx, oldConn, newConn, table, share)
		if oldConn.IsClosed() || newConn.IsClosed() {
			return nil, errors.Join(ctx.Err(), fmt.Errorf("a session ended while table %s was read", table[0].old.Table))
		}
		suspects = append(suspects, found...)
	}
	for i := range suspects {
		suspects[i].Database = oldConn.Config().Database
	}
	return suspects, nil
}

// comparison is the state of the comparison of one object.
type comparison struct {
	old, new           object
	oldQuery, newQuery string
	// differing counts the rows with different results.
	differing int64
	// spent is the time that the new server took.
	spent time.Duration
	// rejection is set if only the new version rejects a row, and failure after any other error. Either ends the
	// comparison.
	rejection, failure error
}

func (c *comparison) hasEnded() bool { return c.rejection != nil || c.failure != nil }

var errNoTime = errors.New("no time was left for it")

// compareTable compares the objects of one table for about the given time, and returns those that have not passed.
func compareTable(ctx context.Context, oldConn, newConn *pgx.Conn, table []*comparison, limit time.Duration) []pg.Suspect {
	var objects []object
	for _, c := range table {
		objects = append(objects, c.old)
	}
	began := time.Now()
	read := &scan{done: true} // stands for an empty table
	err := errNoTime
	if limit > 0 {
		err = withScan(ctx, oldConn, objects, func(s *scan) error {
			read = s
			return withSandbox(ctx, newConn, table[0].new.Owner, "", func(box *sandbox) error {
				return compareRows(ctx, s, box, table, began.Add(limit))
			})
		})
	}
	var suspects []pg.Suspect
	for _, c := range table {
		if s, passed := c.result(read, err); !passed {
			suspects = append(suspects, s)
		}
	}
	return suspects
}

// compareRows compares at least one batch, and further ones until the deadline.
func compareRows(ctx context.Context, s *scan, box *sandbox, table []*comparison, deadline time.Time) error {
	for _, c := range table {
		var oldErr, newErr error
		c.oldQuery, oldErr = c.old.probeQuery(ctx, s.sandbox)
		c.newQuery, newErr = c.new.probeQuery(ctx, box)
		c.failure = errors.Join(oldErr, newErr)
	}
	for {
		rows, err := s.next(ctx)
		if err != nil || len(rows[0]) == 0 {
			return err
		}
		table = slices.DeleteFunc(slices.Clone(table), (*comparison).hasEnded)
		for _, c := range table {
			c.add(ctx, s.sandbox, box, s.inputsOf(c.old, rows))
		}
		if s.done || len(table) == 0 || time.Now().After(deadline) {
			return nil
		}
	}
}

// add compares one batch.
func (c *comparison) add(ctx context.Context, oldBox, newBox *sandbox, rows batch) {
	// The stored value of a generated column, and the place of a row, are themselves results of the old version.
	want := slices.Repeat([]string{"true"}, len(rows[0]))
	if c.old.Kind != pg.SuspectGenerated && c.old.Kind != pg.SuspectPartition {
		if want, c.failure = oldBox.evaluate(ctx, c.oldQuery, rows); c.failure != nil {
			return
		}
	}
	began := time.Now()
	got, err := newBox.evaluate(ctx, c.newQuery, rows)
	c.spent += time.Since(began)
	switch {
	case rejectsData(err):
		c.rejection = err
	case err != nil:
		c.failure = err
	default:
		c.differing += countDifferences(want, got)
	}
}

func countDifferences(want, got []string) (count int64) {
	for i := range want {
		if i >= len(got) || want[i] != got[i] {
			count++
		}
	}
	return count
}

// repairFactor is the ratio of the time of a repair to that of evaluating the expression once for each row. A repair
// also sorts or rewrites the rows, and REINDEX CONCURRENTLY reads them twice.
const repairFactor = 2

// result returns the verdict after a scan, which has ended with scanErr. s is meaningless if passed is set.
func (c *comparison) result(read *scan, scanErr error) (s pg.Suspect, passed bool) {
	switch {
	case c.rejection != nil:
		s = c.old.suspect(pg.Differs, "it rejects a row: "+describe(c.rejection))
	case c.differing > 0 && read.done && c.failure == nil:
		s = c.old.suspect(pg.Differs, fmt.Sprintf("%d of %d rows differ", c.differing, read.rows))
	case c.differing > 0:
		s = c.old.suspect(pg.Differs, fmt.Sprintf("at least %d rows differ", c.differing))
	case c.failure != nil || scanErr != nil:
		s = c.old.suspect(pg.Unchecked, describe(errors.Join(c.failure, scanErr)))
	case !read.done:
		s = c.old.suspect(pg.Unchecked, fmt.Sprintf("there was time only for the first %d rows, about %.2g%% of the table",
			read.rows, min(99, 100*read.progress())))
	default:
		return pg.Suspect{}, true
	}
	// The other kinds need decisions about single rows.
	isRewritten := s.Kind == pg.SuspectIndex || s.Kind == pg.SuspectGenerated
	if isRewritten && !c.hasEnded() && c.spent > 0 {
		s.RepairTime = time.Duration(repairFactor * float64(c.spent) / read.progress())
	}
	return s, false
}

// rejectsData reports whether an error concerns a value: a data exception, a violated constraint, or RAISE.
//
// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
func rejectsData(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains([]string{"22", "23", "P0"}, server.Code[:2])
}

// describe returns the text of an error for pg.Suspect.Detail. It omits a message that may quote a row.
func describe(err error) string {
	const maxLength = 200
	server, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		text, _, _ := strings.Cut(err.Error(), "\n")
		return text
	case rejectsData(err):
		return "SQLSTATE " + server.Code
	}
	return fmt.Sprintf("%.*s", maxLength, server.Message)
}
