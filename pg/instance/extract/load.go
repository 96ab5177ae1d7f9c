package extract

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
)

// loader copies the rows of tables to the primary. Both of its sessions run as a superuser, so it must not run code
// that the owner of a table controls. It therefore creates no constraints, defaults, generated columns or indexes, and
// uses only types that satisfy inertType. It reads with COPY, because planning a query evaluates the expressions of
// indexes and statistics.
type loader struct {
	*extraction
	primary  *pgx.Conn
	encoding string // of the recovered database
	progress io.Writer
	asText   []string // the columns whose type was replaced
}

// allowCopy changes the tables $1 in the recovered catalog, which is disposable. COPY rejects generated columns and
// materialized views, although their values are stored.
const allowCopy = `
WITH views AS (UPDATE pg_class SET relkind = 'r' WHERE relkind = 'm' AND oid = ANY ($1))
UPDATE pg_attribute SET attgenerated = '' WHERE attgenerated = 's' AND attrelid = ANY ($1)`

// loadTables creates the destination table or schema in one transaction.
func (e *extraction) loadTables(ctx context.Context) error {
	l := &loader{extraction: e, progress: e.report(PhaseLoad)}
	_, err := e.source.Exec(ctx, allowCopy, e.tableOIDs())
	if err != nil {
		return fmt.Errorf("prepare the recovered server: %w", err)
	}
	err = e.source.QueryRow(ctx, "SELECT current_setting('server_encoding'), set_config('lc_monetary', 'C', false)").
		Scan(&l.encoding, nil)
	if err != nil {
		return fmt.Errorf("prepare the recovered server: %w", err)
	}
	err = e.Destination.transaction(ctx, func(primary *pgx.Conn) error {
		l.primary = primary
		if err := l.checkLocks(ctx); err != nil {
			return err
		}
		return l.load(ctx)
	})
	if err != nil {
		return fmt.Errorf("load %s: %w", e.Destination.Name, err)
	}
	e.warn("columns were loaded as text, because their types are gone, may reject the old values or can run code", l.asText)
	return nil
}

// checkLocks returns an error if the transaction would fill the primary's table of locks, which makes other sessions
// fail too. It locks each copy, and its TOAST table with the index.
func (l *loader) checkLocks(ctx context.Context) error {
	var roots []uint32
	for _, t := range l.tables {
		roots = append(roots, t.Root)
	}
	var locks int64
	const query = "SELECT count(*) + 2 * count(*) FILTER (WHERE reltoastrelid <> 0) FROM pg_class WHERE oid = ANY ($1)"
	if err := l.source.QueryRow(ctx, query, slices.Compact(roots)).Scan(&locks); err != nil {
		return err
	}
	// needed is zero if the present max_locks_per_transaction suffices.
	needed, err := locksSetting(ctx, l.primary, locks)
	if needed != 0 {
		err = fmt.Errorf("the primary cannot hold the %d locks of the new tables; extract the whole database, or the "+
			"schema with --file, or raise max_locks_per_transaction to at least %d in the spec", locks, needed)
	}
	return err
}

func (l *loader) load(ctx context.Context) error {
	to := l.Destination.Name
	if to.Table == "" {
		owner, err := l.schemaOwner(ctx)
		if err != nil {
			return err
		}
		if _, err := l.primary.Exec(ctx, "CREATE SCHEMA "+quote(to.Schema)); err != nil {
			return err
		}
		if err := l.Destination.finish(ctx, l.primary, "SCHEMA "+quote(to.Schema), owner); err != nil {
			return err
		}
	} else if err := l.lockSchema(ctx); err != nil {
		return err
	}
	// Each table is listed before its partitions and children, which have it as their Root. Their rows go into its
	// copy.
	var name, columns string // of the copy that is being filled
	for _, t := range l.tables {
		if t.OID == t.Root {
			name = pgx.Identifier{to.Schema, cmp.Or(to.Table, t.Name)}.Sanitize()
			var err error
			if columns, err = l.createTable(ctx, t, name); err != nil {
				return fmt.Errorf("%s: %w", t, err)
			}
		}
		hasRows := t.Kind == "r" || t.Kind == "m" // an ordinary table or a materialized view
		if !hasRows {
			continue
		}
		if err := l.copyRows(ctx, t.quoted()+columns, name); err != nil {
			return fmt.Errorf("%s: %w", t, err)
		}
	}
	return nil
}

// lockSchema keeps the destination's schema from being renamed until the commit; CREATE TABLE takes no such lock.
// Otherwise the schema's owner could make the name of the copy refer to another table, and COPY would run that table's
// constraints as a superuser.
func (l *loader) lockSchema(ctx context.Context) error {
	schema := l.Destination.Name.Schema
	tag, err := l.primary.Exec(ctx, "SELECT FROM pg_namespace WHERE nspname::text = $1 FOR KEY SHARE", schema)
	if err != nil {
		return err
	}
	if tag.RowsAffected() == 0 {
		return fmt.Errorf("%s was dropped or renamed; run the command again", pg.ObjectName{Schema: schema})
	}
	return nil
}

// inertType is an SQL condition on the pg_type row t. It is true if the input of a value of that type runs no
// user-defined SQL. That holds for built-in types, enums, base types (which only a superuser can create) and arrays of
// these. The constraints of a domain are arbitrary code, and composite and range types can contain domains.
const inertType = `(t.oid < 16384 OR (SELECT e.typtype = 'e' OR e.typtype = 'b' AND (e.typelem = 0 OR e.typlen <> -1) FROM pg_type e
  WHERE e.oid = CASE WHEN t.typtype = 'b' AND t.typlen = -1 AND t.typelem <> 0 THEN t.typelem ELSE t.oid END))`

// primaryType describes the type on the primary that has the name of a column's type.
type primaryType struct {
	// Usable is set if the type exists and is inert. It is not set for types such as regclass, whose input looks up an
	// object that may have been dropped.
	Usable bool
	Labels []string // see column
}

// primaryTypesQuery returns a primaryType for each name in $1.
const primaryTypesQuery = `
SELECT coalesce(` + inertType + ` AND NOT (t.oid < 16384 AND t.typname ~ '^_?(reg|aclitem)'), false), ` + enumLabels + `
FROM unnest($1::text[]) WITH ORDINALITY u(name, n) LEFT JOIN pg_type t ON t.oid = to_regtype(u.name) ORDER BY n`

// unsafeColumnsQuery counts the columns of table $1 whose type is not inert.
const unsafeColumnsQuery = `SELECT count(*) FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
WHERE a.attrelid = $1::text::regclass AND NOT ` + inertType

// createTable creates the empty copy of a table, and returns its column list for COPY.
func (l *loader) createTable(ctx context.Context, t table, name string) (list string, err error) {
	columns, err := l.columns(ctx, t)
	if err != nil {
		return "", err
	}
	var names, types, definitions []string
	for _, c := range columns {
		names, types = append(names, quote(c.Name)), append(types, c.Type)
	}
	rows, _ := l.primary.Query(ctx, primaryTypesQuery, types)
	current, err := pgx.CollectRows(rows, pgx.RowToStructByPos[primaryType])
	if err != nil {
		return "", err
	}
	for i, c := range columns {
		// An enum on the primary may no longer have all the labels of the recovered one.
		if !current[i].Usable || !c.fitsEnum(current[i].Labels) {
			c.Type, l.asText = "text", append(l.asText, t.Name+"."+c.Name)
		}
		definitions = append(definitions, names[i]+" "+c.Type)
	}
	create := fmt.Sprintf("CREATE TABLE %s (%s)", name, strings.Join(definitions, ", "))
	if t.RowSecurity { // without policies, so that a grant on all tables of the schema reveals no rows
		create += "; ALTER TABLE " + name + " ENABLE ROW LEVEL SECURITY"
	}
	if _, err := l.primary.Exec(ctx, create); err != nil {
		return "", err
	}
	// The types were checked by name, so check them again now that the table depends on them.
	var unsafe int
	if err := l.primary.QueryRow(ctx, unsafeColumnsQuery, name).Scan(&unsafe); err != nil || unsafe > 0 {
		return "", cmp.Or(err, fmt.Errorf("a type of its columns was replaced concurrently; run the command again"))
	}
	l.result.Tables++
	if len(names) > 0 {
		list = " (" + strings.Join(names, ", ") + ")"
	}
	// finish sets the owner and the comment.
	return list, l.Destination.finish(ctx, l.primary, "TABLE "+name, role{oid: t.OwnerOID, name: t.Owner})
}

// copyRows appends the rows of one recovered table, given with its column list, to a table on the primary.
func (l *loader) copyRows(ctx context.Context, from, to string) error {
	options := " (ENCODING " + literal(l.encoding) + ")"
	return pipe(ctx, func(ctx context.Context, w io.Writer) error {
		buffered := bufio.NewWriterSize(io.MultiWriter(w, l.progress), 64<<10)
		if _, err := l.source.PgConn().CopyTo(ctx, buffered, "COPY "+from+" TO STDOUT"+options); err != nil {
			return err
		}
		return buffered.Flush()
	}, func(ctx context.Context, r io.Reader) error {
		tag, err := l.primary.PgConn().CopyFrom(ctx, r, "COPY "+to+" FROM STDIN"+options)
		l.result.Rows += tag.RowsAffected()
		return err
	})
}

// pipe connects a producer to a consumer. If one fails, the other is canceled, and the first error is returned. If
// ctx is done, its error takes precedence, because the consumer may see only a closed pipe or connection.
func pipe(ctx context.Context, produce func(context.Context, io.Writer) error, consume func(context.Context, io.Reader) error) error {
	parent := ctx
	r, w := io.Pipe()
	group, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { r.CloseWithError(ctx.Err()) })()
	group.Go(func() error {
		if err := produce(ctx, w); err != nil {
			return err
		}
		return w.Close()
	})
	group.Go(func() error {
		if err := consume(ctx, r); err != nil {
			return err
		}
		// A consumer may finish before the end of its input, and the producer must not block.
		_, err := io.Copy(io.Discard, r)
		return err
	})
	if err := group.Wait(); err != nil {
		return cmp.Or(parent.Err(), err)
	}
	return nil
}
