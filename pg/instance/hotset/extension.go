package hotset

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Extension is the extension that Server.Fill needs in a database.
//
// See https://www.postgresql.org/docs/current/pgprewarm.html.
const Extension = "pg_prewarm"

// functionQuery returns the OID of the extension's function, and the size of a segment. Only a superuser can create a
// function in C.
const functionQuery = `
SELECT p.oid, blocks_per_segment
FROM pg_control_init(), pg_extension JOIN pg_proc p ON pronamespace = extnamespace JOIN pg_language l ON l.oid = prolang
WHERE extname = 'pg_prewarm' AND proname = 'pg_prewarm' AND lanname = 'c'`

// prewarm calls pg_prewarm for each range of a batch, in a transaction of its own, and returns the first error.
//
// It calls the function by its OID. The owner of the extension's schema, usually the application, can at any time give
// the name to another function, which would then run as a superuser.
//
// See "Function Call" in https://www.postgresql.org/docs/current/protocol-flow.html.
func prewarm(ctx context.Context, conn *pgconn.PgConn, function, relation uint32, b batch) error {
	text := func(n int64) []byte { return strconv.AppendInt(nil, n, 10) }
	for i := range b.firsts {
		conn.Frontend().Send(&pgproto3.FunctionCall{
			Function:  function,
			Arguments: [][]byte{text(int64(relation)), []byte("buffer"), []byte("main"), text(b.firsts[i]), text(b.lasts[i])},
		})
	}
	// The requests of one batch fit into the buffer of the socket, so this does not wait for the server.
	if err := conn.Frontend().Flush(); err != nil {
		return err
	}
	var firstErr error
	for pending := len(b.firsts); pending > 0; {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		switch message := message.(type) {
		case *pgproto3.ReadyForQuery:
			pending--
		case *pgproto3.ErrorResponse:
			if firstErr == nil {
				firstErr = pgconn.ErrorResponseToPgError(message)
			}
		}
	}
	return firstErr
}
