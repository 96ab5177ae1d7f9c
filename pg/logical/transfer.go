package logical

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
)

// transferBuffer is the size of the writes to the receiving session. The sending one gets a message for each row.
const transferBuffer = 256 << 10

var errReceiverEnded = errors.New("the receiving statement has ended")

// transfer streams the result of a query in one session into a table of another, without storing it. target is the table
// with its list of columns. After an error, the session from may have been closed.
func transfer(ctx context.Context, from, to *database, query, target string) error {
	// The receiver converts the text only if its database has another encoding.
	return transferWith(ctx, from, to, query, target, " (ENCODING "+literal(from.encoding())+")")
}

// transferColumns is transfer for columns of a table, which have the same types on both sides unless it is an extension's.
// It uses the binary format where that is safe, because printing and parsing text takes much of the servers' time.
func transferColumns(ctx context.Context, from, to *database, table relation, query, target string) error {
	// The binary format ignores the option ENCODING.
	isUnconverted := func(d *database) bool {
		return d.encoding() == from.encoding() && d.PgConn().ParameterStatus("client_encoding") == from.encoding()
	}
	if table.hasPortableTypes() && isUnconverted(from) && isUnconverted(to) {
		return transferWith(ctx, from, to, query, target, " (FORMAT binary)")
	}
	return transfer(ctx, from, to, query, target)
}

// portableType matches format_type's names of common types whose binary format has the same meaning on every server. That
// of others may contain OIDs, or depend on the version, as the infinite intervals of PostgreSQL 17 do.
var portableType = regexp.MustCompile(`^(boolean|smallint|integer|bigint|real|double precision|numeric|text|character|` +
	`character varying|bytea|uuid|json|jsonb|date|time|timestamp)(\([\d,-]+\))?( with(out)? time zone)?(\[\])?$`)

// hasPortableTypes reports whether the table's rows can be transferred in the binary format. The table of an extension may
// have other types in the other side's version.
func (r relation) hasPortableTypes() bool {
	return r.Extension == "" && !slices.ContainsFunc(r.Types, func(name string) bool { return !portableType.MatchString(name) })
}

// transferWith is transfer with the options of both COPY statements.
func transferWith(ctx context.Context, from, to *database, query, target, options string) error {
	reader, writer := io.Pipe()
	send := func() error {
		buffered := bufio.NewWriterSize(writer, transferBuffer)
		if _, err := from.PgConn().CopyTo(ctx, buffered, "COPY ("+query+") TO STDOUT"+options); err != nil {
			return err
		}
		return buffered.Flush()
	}
	sent := make(chan error, 1)
	go func() {
		err := send()
		writer.CloseWithError(err) // an error makes the receiver's statement fail too
		sent <- err
	}()
	_, receiveErr := to.PgConn().CopyFrom(ctx, reader, "COPY "+target+" FROM STDIN"+options)
	reader.CloseWithError(errReceiverEnded)
	if err := <-sent; err != nil && (receiveErr == nil || !errors.Is(err, errReceiverEnded)) {
		return from.wrap(err)
	}
	return to.wrap(receiveErr)
}

// copyRows adds the rows of a table that a WHERE clause selects to the same table of another session, in that session's
// current transaction. The clause may be empty. The receiver computes the generated columns.
func copyRows(ctx context.Context, from, to *database, table relation, where string) error {
	// Triggers and foreign keys have acted on these rows already.
	if err := to.suspendTriggers(ctx); err != nil {
		return err
	}
	columns := table.writable()
	query := fmt.Sprintf("SELECT %s FROM ONLY %s %s", columnList("", columns), table.qualified(), where)
	return transferColumns(ctx, from, to, table, query, copyTarget(table.qualified(), columns))
}

// copyTarget returns a table with its columns as COPY names them.
func copyTarget(table string, columns []string) string {
	if len(columns) == 0 {
		return table
	}
	return table + " (" + columnList("", columns) + ")"
}

// copyConfiguration replaces the user's rows in the configuration table of an extension, in the current transaction of to,
// which is not on the origin.
func copyConfiguration(ctx context.Context, from, to *database, table relation) error {
	err := inOrder(ctx, to.suspendTriggers, to.statement("DELETE FROM ONLY "+table.qualified()+" "+table.Condition))
	if err != nil {
		return err
	}
	if err := copyRows(ctx, from, to, table, table.Condition); err != nil {
		return fmt.Errorf("copy %s: %w", table, err)
	}
	return nil
}

// hasConfiguration reports whether a copy includes rows of an extension's table. It does so even if a difference of the
// table is accepted.
func (m *Migration) hasConfiguration(r relation) bool {
	isCopyable := r.Kind == kindTable && r.IsConfiguration && r.IsReadable
	isOmitted := m.leavesExtension(r.Extension) || m.leaves(r.String())
	return isCopyable && !isOmitted
}
