package derived

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
)

// Findings has the objects that have not passed a comparison. Each text names its database and its objects, and ends
// with the action to take.
type Findings struct {
	// Problems describe the objects for which only the new version rejects an existing row. They prevent the upgrade.
	Problems []string
	// Warnings describe the objects whose repair is not tracked.
	Warnings []string
	// Suspects may need a repair after the upgrade.
	Suspects []pg.Suspect
}

// Compare evaluates the objects of one database on the rows of the old server, under both versions, and returns those
// that have not passed. The new server needs the same schema, but no rows. Both servers must accept writes, because the
// evaluation needs temporary objects, but neither is changed.
//
// Rows that are not reached by the deadline leave their objects pg.Unchecked. The smallest tables come first, and one
// table gets at most half of the remaining time, unless it is the last. Each table is read in its own snapshot, with
// the lock of a SELECT. Compare returns an error if it cannot read the catalogs, or if a session ends. found then has
// the findings so far.
func Compare(ctx context.Context, oldConn, newConn *pgx.Conn, deadline time.Time) (found Findings, err error) {
	objects, err := listObjects(ctx, oldConn, 0)
	if err != nil {
		return found, err
	}
	newObjects, err := listObjects(ctx, newConn, 0)
	if err != nil {
		return found, err
	}
	profiles, err := readProfiles(ctx, oldConn, newConn)
	if err != nil {
		return found, err
	}
	skipped, err := column(ctx, oldConn, skippedQuery)
	if err != nil {
		return found, err
	}
	if len(skipped) > 0 {
		found.Warnings = []string{fmt.Sprintf("in database %s, the results of %s were not checked: test them on the new version",
			oldConn.Config().Database, strings.Join(skipped, ", "))}
	}
	// Each server deparses its own expressions, because the syntax of one version may be invalid in another.
	counterparts := map[[3]string]object{}
	for _, o := range newObjects {
		counterparts[o.key()] = o
	}
	var tables [][]*comparison
	for _, o := range objects {
		counterpart, exists := counterparts[o.key()]
		c := &comparison{old: o, new: counterpart, profiles: profiles, keys: map[uint64]bool{}, seed: maphash.MakeSeed()}
		switch last := len(tables) - 1; {
		case o.Kind == pg.SuspectTextSearch || o.IsPlain:
			found.add(c, &scan{done: true}, nil) // there is no expression to evaluate
		case !exists || !slices.Equal(o.Columns, counterpart.Columns):
			found.add(c, &scan{}, errors.New("the new server has another definition"))
		case last >= 0 && tables[last][0].old.TableOID == o.TableOID:
			tables[last] = append(tables[last], c)
		default:
			tables = append(tables, []*comparison{c})
		}
	}
	for i, table := range tables {
		share := time.Until(deadline) / time.Duration(min(2, len(tables)-i))
		read, err := compareTable(ctx, oldConn, newConn, table, share)
		for _, c := range table {
			found.add(c, read, err)
			c.keys = nil // release the memory
		}
		if oldConn.IsClosed() || newConn.IsClosed() {
			return found, errors.Join(ctx.Err(), fmt.Errorf("a session ended while table %s was read", table[0].old.Table))
		}
	}
	return found, nil
}

// add adds the outcome of a comparison after a scan, which has ended with scanErr.
func (f *Findings) add(c *comparison, read *scan, scanErr error) {
	path := c.old.suspect("", "").Path()
	if c.rejection != "" {
		f.Problems = append(f.Problems, fmt.Sprintf("under the new version, %s %s rejects an existing row of %s (%s): "+
			"change such rows or the %[1]s before the upgrade", c.old.Kind, path, c.old.Table, c.rejection))
		return
	}
	if c.deviatingRole != "" {
		f.Suspects = append(f.Suspects, pg.Suspect{
			Kind: pg.SuspectNote, Verdict: pg.Uncheckable, Name: path,
			Detail: fmt.Sprintf("under the new version, the results of this %s depend on the settings of role %s, so that "+
				"only another expression is right for all clients", c.old.Kind, c.deviatingRole),
		})
	}
	switch s, passed := c.result(read, scanErr); {
	case passed:
	case s.Kind == statisticsKind || s.Kind == virtualKind:
		f.Warnings = append(f.Warnings, fmt.Sprintf("%s %s has not passed the check (%s): test it on the new version",
			s.Kind, path, s.Detail))
	default:
		f.Suspects = append(f.Suspects, s)
	}
}

// comparison is the state of the comparison of one object.
type comparison struct {
	old, new           object
	oldQuery, newQuery string
	profiles           []profile
	// differing counts the rows with different results under the settings of the database.
	differing int64
	// deviatingRole is a role whose results change in another way than those; empty if there is none.
	deviatingRole string
	// keys has the hashes, with seed, of the first maxKeys new entries of a unique index. An element is true if the
	// entry has changed.
	keys map[uint64]bool
	seed maphash.Seed
	// spent is the time that the new server took.
	spent time.Duration
	// rejection describes a row that only the new version rejects, and failure is any other error. Either ends the
	// comparison.
	rejection string
	failure   error
}

// maxKeys limits comparison.keys to about 20 MB.
const maxKeys = 500_000

func (c *comparison) hasEnded() bool { return c.rejection != "" || c.failure != nil }

// compareTable compares the objects of one table for about the given time. read is valid even together with an error.
func compareTable(
	ctx context.Context, oldConn, newConn *pgx.Conn, table []*comparison, limit time.Duration,
) (read *scan, err error) {
	if limit <= 0 {
		return &scan{}, errors.New("no time was left for it")
	}
	var objects []object
	for _, c := range table {
		objects = append(objects, c.old)
	}
	deadline := time.Now().Add(limit)
	read = &scan{done: true} // stands for an empty table
	err = withScan(ctx, oldConn, objects, func(s *scan) error {
		read = s
		return withSandbox(ctx, newConn, table[0].new.Owner, "", func(box *sandbox) error {
			return compareRows(ctx, s, box, table, deadline)
		})
	})
	return read, err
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

// add compares one batch, with each profile.
func (c *comparison) add(ctx context.Context, oldBox, newBox *sandbox, rows batch) {
	before, after := c.evaluate(ctx, oldBox, newBox, rows, c.profiles[0])
	if c.hasEnded() {
		return
	}
	for i := range before {
		changed := hasChanged(before[i], after[i])
		if changed {
			c.differing++
		}
		if c.addKey(after[i], changed) {
			c.reject(*rows[0][i], "duplicate key", c.profiles[0])
			return
		}
	}
	for _, p := range c.profiles[1:] {
		roleBefore, roleAfter := c.evaluate(ctx, oldBox, newBox, rows, p)
		if c.hasEnded() {
			return
		}
		for i := range before {
			onlyOneChanges := hasChanged(roleBefore[i], roleAfter[i]) != hasChanged(before[i], after[i])
			diverges := roleBefore[i] == before[i] && roleAfter[i] != after[i]
			if onlyOneChanges || diverges {
				c.deviatingRole = p.role
			}
		}
	}
}

// hasChanged reports whether the upgrade makes a row wrong, from the results of its probe on both servers.
func hasChanged(before, after string) bool { return after != before && after != agrees }

// addKey records a new result, and reports whether the upgrade makes it a duplicate in a unique index.
func (c *comparison) addKey(result string, changed bool) (isDuplicate bool) {
	if !strings.HasPrefix(result, uniquePrefix) {
		return false
	}
	key := maphash.String(c.seed, result)
	otherChanged, exists := c.keys[key]
	if len(c.keys) < maxKeys {
		c.keys[key] = changed
	}
	return exists && (changed || otherChanged)
}

// evaluate returns the result of each row on both servers, or ends the comparison.
func (c *comparison) evaluate(ctx context.Context, oldBox, newBox *sandbox, rows batch, p profile) (before, after []string) {
	before, c.failure = oldBox.evaluate(ctx, c.oldQuery, rows, p.old)
	if c.failure != nil {
		return nil, nil
	}
	began := time.Now()
	after, err := newBox.evaluate(ctx, c.newQuery, rows, p.new)
	c.spent += time.Since(began) / time.Duration(len(c.profiles))
	if err != nil && isCircumstantial(err) {
		c.failure = err
		return nil, nil
	}
	if err == nil && slices.Equal(before, after) {
		return before, after
	}
	c.failure = newBox.checkReadsNoTable(ctx, c.newQuery, rows, p.new)
	if c.failure != nil {
		return nil, nil
	}
	if err != nil {
		// The error does not identify its row, which is the last of the shortest prefix that fails.
		i := sort.Search(len(before)-1, func(i int) bool {
			_, err := newBox.evaluate(ctx, c.newQuery, rows.first(i+1), p.new)
			return err != nil
		})
		c.reject(*rows[0][i], describe(err), p)
		return nil, nil
	}
	for i := range before {
		if after[i] == violates && before[i] != violates {
			c.reject(*rows[0][i], "violated constraint", p)
			break
		}
	}
	return before, after
}

func (c *comparison) reject(ctid, cause string, p profile) {
	c.rejection = fmt.Sprintf("ctid %s: %s", ctid, cause)
	if p.role != "" {
		c.rejection += ", with the settings of role " + p.role
	}
}

// repairFactor is the ratio of the time of a repair to that of evaluating the expression once for each row. A repair
// also sorts or rewrites the rows, and REINDEX CONCURRENTLY reads them twice.
const repairFactor = 2

// result returns the verdict after a scan, which has ended with scanErr. s is meaningless if passed is set.
func (c *comparison) result(read *scan, scanErr error) (s pg.Suspect, passed bool) {
	switch {
	case c.old.Kind == pg.SuspectTextSearch:
		s = c.old.suspect(pg.Uncheckable, "")
	case c.differing > 0 && read.done && c.failure == nil:
		s = c.old.suspect(pg.Differs, fmt.Sprintf("%d of %d rows differ", c.differing, read.rows))
	case c.differing > 0:
		s = c.old.suspect(pg.Differs, fmt.Sprintf("at least %d rows differ, and not all were checked", c.differing))
	case c.failure != nil || scanErr != nil:
		s = c.old.suspect(pg.Unchecked, describe(errors.Join(c.failure, scanErr)))
	case !read.done:
		s = c.old.suspect(pg.Unchecked, fmt.Sprintf("there was time only for the first %d rows, about %.2g%% of the table",
			read.rows, min(99, 100*read.progress())))
	case c.old.UnknownClasses != "":
		// The time of the expression is no estimate for the rebuild.
		return c.old.suspect(pg.Uncheckable, "operator class not known to be safe: "+c.old.UnknownClasses), false
	default:
		return pg.Suspect{}, true
	}
	if s.Verdict == pg.Differs && len(c.keys) == maxKeys {
		s.Detail += "; not all were checked for duplicates, which would prevent a rebuild"
	}
	// The other kinds need decisions about single rows.
	isRewritten := s.Kind == pg.SuspectIndex || s.Kind == pg.SuspectGenerated
	if isRewritten && !c.hasEnded() && c.spent > 0 {
		s.RepairTime = time.Duration(repairFactor * float64(c.spent) / read.progress())
	}
	return s, false
}

// isCircumstantial reports whether an error is caused by the conditions of the check instead of the version: by the
// connection, the read-only transaction, a deadlock, a lack of resources, a lock or a timeout.
func isCircumstantial(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	return !ok || slices.Contains([]string{"08", "25", "40", "53", "55", "57"}, server.Code[:2])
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
