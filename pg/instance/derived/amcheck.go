package derived

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// ErrNoAmcheck means that the server's installation lacks the extension amcheck.
var ErrNoAmcheck = errors.New("the extension amcheck is not installed")

// amcheck is a transaction in which that extension exists. It is always rolled back.
//
// See https://www.postgresql.org/docs/current/amcheck.html.
type amcheck struct {
	conn *pgx.Conn
	// function is the qualified name of bt_index_check.
	function string
}

// With this session_replication_role, ordinary event triggers do not fire. pg_catalog is the only schema that every
// database has.
const amcheckSetup = `BEGIN; SET LOCAL session_replication_role = replica; SET LOCAL client_min_messages = error;
CREATE EXTENSION IF NOT EXISTS amcheck SCHEMA pg_catalog; SAVEPOINT clean`

// withAmcheck calls fn with an amcheck, or returns ErrNoAmcheck.
func withAmcheck(ctx context.Context, conn *pgx.Conn, fn func(amcheck) error) (err error) {
	available, err := column(ctx, conn, "SELECT name FROM pg_available_extensions WHERE name = 'amcheck'")
	if err != nil {
		return err
	}
	if len(available) == 0 {
		return ErrNoAmcheck
	}
	defer func() {
		_, rollbackErr := conn.Exec(ctx, "ROLLBACK")
		err = errors.Join(err, rollbackErr)
	}()
	if _, err := conn.Exec(ctx, amcheckSetup); err != nil {
		return err
	}
	a := amcheck{conn: conn}
	const query = "SELECT extnamespace::regnamespace || '.bt_index_check' FROM pg_extension WHERE extname = 'amcheck'"
	if err := conn.QueryRow(ctx, query, unprepared).Scan(&a.function); err != nil {
		return err
	}
	return fn(a)
}

// check checks the structure of a B-tree, with the lock of a SELECT. It does not read the table. rejection is amcheck's
// message if the index is wrong, and quotes no row. err is set instead if the check has not finished.
func (a amcheck) check(ctx context.Context, index string) (rejection string, err error) {
	_, err = a.conn.Exec(ctx, "SELECT "+a.function+"($1::text::regclass)", unprepared, index)
	if err == nil {
		return "", nil
	}
	if _, rollbackErr := a.conn.Exec(ctx, "ROLLBACK TO clean"); rollbackErr != nil {
		return "", errors.Join(err, rollbackErr)
	}
	if session.HasCode(err, "XX001", "XX002") { // data_corrupted and index_corrupted
		return describe(err), nil
	}
	return "", err
}

// btreesQuery lists the users' valid B-trees. The last column is set if one of the collations $1 determines its order.
const btreesQuery = `SELECT current_database(), indrelid::regclass::text, indexrelid::regclass::text, indrelid, indexrelid,
  relfilenode, indisexclusion, indcollation::oid[] && ARRAY(SELECT oid FROM pg_collation WHERE collname = ANY ($1::text[]))
FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am am ON am.oid = relam
WHERE amname = 'btree' AND relkind = 'i' AND relpersistence <> 't' AND indisvalid AND indexrelid >= 16384 ORDER BY 3`

// CheckBTrees runs the new version's amcheck on the B-trees of an upgraded copy, which have their real metapages and no
// entries. It adds those that have not passed to f, and replaces weaker findings about them.
//
// An empty index shows nothing about the order of its entries. An index that uses one of changedCollations, which has
// names, is therefore pg.Deferred. So is one whose check has not finished. The error may be ErrNoAmcheck.
func (f *Findings) CheckBTrees(ctx context.Context, conn *pgx.Conn, changedCollations []string) error {
	type btree struct {
		pg.Suspect
		mayBeUnsorted bool
	}
	rows, _ := conn.Query(ctx, btreesQuery, unprepared, changedCollations) // CollectRows returns the error
	indexes, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (b btree, err error) {
		b.Kind = pg.SuspectIndex
		err = row.Scan(&b.Database, &b.Table, &b.Name, &b.TableOID, &b.IndexOID, &b.IndexFile, &b.Exclusion, &b.mayBeUnsorted)
		return b, err
	})
	if err != nil || len(indexes) == 0 {
		return err
	}
	return withAmcheck(ctx, conn, func(a amcheck) error {
		for _, index := range indexes {
			rejection, err := a.check(ctx, index.Name)
			switch {
			case err != nil && (conn.IsClosed() || ctx.Err() != nil):
				return err
			case err != nil:
				f.addIndex(index.Suspect, pg.Deferred, "amcheck has failed on the copy: "+describe(err))
			case rejection != "":
				f.addIndex(index.Suspect, pg.Differs, "amcheck: "+rejection)
			case index.mayBeUnsorted:
				f.addIndex(index.Suspect, pg.Deferred, "the version of its collation changes")
			}
		}
		return nil
	})
}

// addIndex adds a verdict of CheckBTrees. Each index is listed once.
func (f *Findings) addIndex(index pg.Suspect, verdict pg.Verdict, detail string) {
	index.Verdict = verdict
	index.Detail = detail
	i := slices.IndexFunc(f.Suspects, func(s pg.Suspect) bool { return s.Kind == index.Kind && s.Path() == index.Path() })
	if i < 0 {
		f.Suspects = append(f.Suspects, index)
		return
	}
	// Every other verdict already requires a rebuild, but only this one makes it automatic in all cases.
	if known := &f.Suspects[i]; verdict == pg.Differs {
		known.Verdict = verdict
		known.Detail += "; " + detail
	}
}

// passesAmcheck reports whether a suspect is pg.Deferred, and has now passed amcheck on the upgraded primary or is gone. A
// check that fails for any reason has not passed.
func passesAmcheck(ctx context.Context, conn *pgx.Conn, s pg.Suspect) bool {
	if s.Verdict != pg.Deferred {
		return false
	}
	names, err := column(ctx, conn, indexQuery, s.TableOID, s.IndexOID, s.Name)
	if err != nil {
		return false
	}
	err = withAmcheck(ctx, conn, func(a amcheck) error {
		for _, name := range names {
			rejection, err := a.check(ctx, name)
			if err != nil {
				return err
			}
			if rejection != "" {
				return errors.New(rejection)
			}
		}
		return nil
	})
	return err == nil
}
