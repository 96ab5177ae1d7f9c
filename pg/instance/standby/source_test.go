package standby_test

import (
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestSourceThatReturnsNoSystemIdentifier(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		// Protocol errors are ignored here, because they also reach the client.
		backend := pgproto3.NewBackend(conn, conn)
		_, _ = backend.ReceiveStartupMessage()
		backend.Send(&pgproto3.AuthenticationOk{})
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = backend.Flush()
		_, _ = backend.Receive()
		backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("IDENTIFY_SYSTEM")})
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
		_ = backend.Flush()
		_, _ = io.Copy(io.Discard, conn)
	}()
	host, port, _ := net.SplitHostPort(listener.Addr().String())
	source := pg.Conninfo{"host": host, "port": port, "user": pg.Superuser, "sslmode": "disable", pg.RequireAuth: "none"}
	err = pgtest.New(t, "b").Clone(t.Context(), standby.CloneOptions{Generation: 2, SystemID: 1, Source: source})
	if err == nil || !strings.HasSuffix(err.Error(), "IDENTIFY_SYSTEM returned no row") {
		t.Errorf("got %v, want an error about the missing row", err)
	}
}
