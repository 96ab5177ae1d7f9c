package logical

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
)

// markConfigurations makes configuration tables of the other small tables of each extension that has the same version on
// both sides. Its script creates the same rows there, so any difference is the user's, such as the list of pgmq's queues.
func markConfigurations(source, destination []relation) {
	others := byName(destination)
	for i, r := range source {
		other := others[r.qualified()]
		isSameExtension := r.Extension != "" && r.Extension == other.Extension && r.Version == other.Version
		isSmallTable := r.Kind == kindTable && r.Size <= smallTable
		if isSameExtension && isSmallTable && !r.storesOIDs() {
			source[i].IsConfiguration = true
		}
	}
}

// storesOIDs reports whether a table has numbers that would name other objects on the other side. Types such as regclass
// are copied by name.
func (r relation) storesOIDs() bool {
	return slices.ContainsFunc(r.Types, func(name string) bool { return name == "oid" || name == "oid[]" || name == "oidvector" })
}

// refreshConfiguration gives the destination the source's rows in the configuration table of an extension. The origin
// gets only the new values of the rows that it has, such as the time of a maintenance: its role cannot suspend the
// triggers and foreign keys on which a deletion would act.
func refreshConfiguration(ctx context.Context, source, destination *database, table relation) error {
	if destination.side == OnCluster {
		return destination.claim(ctx, func() error { return copyConfiguration(ctx, source, destination, table) })
	}
	err := destination.claim(ctx, func() error { return updateRows(ctx, source, destination, table) })
	if isRejection(err) {
		return nil // the role may lack the privilege, and the comparison then names the difference
	}
	return err
}

// updateRows gives each row of a small table the values that the row with its key has in another session. It does nothing
// for a table that is large or has no key.
func updateRows(ctx context.Context, from, to *database, table relation) error {
	columns := table.writable()
	if len(table.Key) == 0 || table.Size > smallTable {
		return nil
	}
	var printed, parsed, changed []string
	for i, column := range columns {
		name := ident(column)
		// Neither expression calls a cast, which the owner of a type can define.
		printed = append(printed, fmt.Sprintf("CASE num_nulls(t.%[1]s) WHEN 0 THEN format('%%s', t.%[1]s) END", name))
		parsed = append(parsed, parseAs(fmt.Sprintf("line[%d]", i+1), table.Types[slices.Index(table.Columns, column)])+" AS "+name)
		if !slices.Contains(table.Key, column) {
			changed = append(changed, column)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	lines, err := from.list(ctx, "SELECT ARRAY["+commas(printed)+"]::text FROM ONLY "+table.qualified()+" t")
	if err != nil {
		return err
	}
	update := fmt.Sprintf(`UPDATE ONLY %s t SET (%s) = ROW(%s) FROM (SELECT %s FROM (SELECT unnest($1::text[])::text[]) l(line)) s
		WHERE %s AND ROW(%s)::text <> ROW(%[3]s)::text`,
		table.qualified(), columnList("", changed), columnList("s.", changed), commas(parsed),
		table.hasKey(func(_ int, column string) string { return "s." + ident(column) }), columnList("t.", changed))
	_, err = to.Exec(ctx, update, pgx.QueryExecModeExec, lines)
	return to.wrap(err)
}
