package links

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
)

// maxResponse limits the response of a server that may be an impostor, in bytes.
const maxResponse = 4 << 10

// BeginReplication opens a replication connection as a standby with the parameters in info would, and closes it when
// the server requests the password. By then the server has started a process, its certificate has been verified, and a
// line of pg_hba.conf has matched. addrs are the addresses (host:port) of the server.
//
// Stopping there makes the result independent of a password change that a standby has yet to replay. PostgreSQL logs
// no error for it, and lists no WAL sender.
//
// See https://www.postgresql.org/docs/current/protocol-flow.html#PROTOCOL-FLOW-START-UP.
func BeginReplication(ctx context.Context, info pg.Conninfo, addrs []string) error {
	config, err := configOf(info)
	if err != nil {
		return err
	}
	raw, err := transport.DialAny(ctx, addrs, transport.DialPostgres)
	if err != nil {
		return err
	}
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	authenticate := func() error {
		conn, err := startTLS(raw, config.TLSConfig, info["sslmode"] != "")
		if err != nil {
			return err
		}
		defer conn.Close() // PostgreSQL logs a TLS connection that ends without notice
		return awaitAuthentication(conn, config.User)
	}
	err = authenticate()
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%s does not respond", raw.RemoteAddr())
	}
	return err
}

// configOf returns the role and the TLS configuration that libpq derives from info, without its environment variables.
func configOf(info pg.Conninfo) (*pgconn.Config, error) {
	return pgconn.ParseConfig(pg.Conninfo{
		"host": info["host"], "user": info["user"], "password": "unset", "target_session_attrs": "any",
		"sslmode": cmp.Or(info["sslmode"], "prefer"), "sslrootcert": info["sslrootcert"], "connect_timeout": "0",
	}.String())
}

// startTLS returns the encrypted connection, or conn if the server has no TLS and that is not required.
func startTLS(conn net.Conn, config *tls.Config, required bool) (net.Conn, error) {
	frontend := pgproto3.NewFrontend(conn, conn)
	frontend.Send(&pgproto3.SSLRequest{})
	if err := frontend.Flush(); err != nil {
		return nil, err
	}
	var response [1]byte
	if _, err := io.ReadFull(conn, response[:]); err != nil {
		return nil, fmt.Errorf("read the response of %s: %w", conn.RemoteAddr(), err)
	}
	switch {
	case response[0] == 'S':
		encrypted := tls.Client(conn, config)
		return encrypted, encrypted.Handshake()
	case response[0] == 'E':
		return nil, rejection{pg.CannotFork}
	case response[0] != 'N':
		return nil, rejection{"the server is not PostgreSQL"}
	case required:
		return nil, rejection{"the server does not offer TLS"}
	}
	return conn, nil
}

// awaitAuthentication sends the startup message of a replication connection. It returns nil if the server responds with
// any authentication message.
func awaitAuthentication(conn net.Conn, user string) error {
	frontend := pgproto3.NewFrontend(conn, conn)
	frontend.SetMaxBodyLen(maxResponse)
	frontend.Send(&pgproto3.StartupMessage{
		ProtocolVersion: pgproto3.ProtocolVersion30,
		Parameters:      map[string]string{"user": user, "replication": "true", "application_name": "ramd"},
	})
	if err := frontend.Flush(); err != nil {
		return err
	}
	message, err := frontend.Receive()
	if err != nil {
		return err
	}
	switch m := message.(type) {
	case pgproto3.AuthenticationResponseMessage:
		return nil
	case *pgproto3.ErrorResponse:
		return rejectionOf(m)
	}
	return fmt.Errorf("unexpected response %T", message)
}
