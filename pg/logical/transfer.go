package logical

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
)

// transferBuffer is the size of the writes to the receiving session. The sending one gets a message for each row.
const transferBuffer = 256 << 10

var errReceiverEnded = errors.New("the receiving statement has ended")

// transfer streams the result of a query in one session into a table of another, without storing it. target is the table
// with its list of columns. After an error, the session from may have been closed.
func transfer(ctx context.Context, from, to *database, query, target string) error {
	// The receiver converts the text only if its database has another encoding.
	options := " (ENCODING " + literal(from.encoding()) + ")"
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
	return transfer(ctx, from, to, query, copyTarget(table.qualified(), columns))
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
