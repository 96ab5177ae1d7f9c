package console

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ramhq/ram/cmd/internal/api"
)

// maxMessage limits the size of a client message, in bytes.
const maxMessage = 8 << 10

// States of a session between statements, as in ReadyForQuery. Transactions have no effect here, but some drivers begin
// one for every statement.
const (
	idle          byte = 'I'
	inTransaction byte = 'T'
	failed        byte = 'E'
)

// session is the state of one client connection.
type session struct {
	cluster Cluster
	conn    net.Conn
	client  *pgproto3.Backend
	types   *pgtype.Map

	transaction byte
	// ascii is set if the client requests an encoding other than UTF-8. Output is then restricted to ASCII, which is a
	// subset of every client encoding.
	ascii bool
	// awaitsSync is set after a rejected message. As in PostgreSQL, messages are then discarded until the next Sync.
	awaitsSync bool
}

// serve serves a client until it disconnects, violates the protocol, or conn is closed.
func (s *Server) serve(ctx context.Context, conn net.Conn, cluster Cluster) {
	_ = conn.SetDeadline(time.Now().Add(startupTimeout))
	begin, err := readStartup(conn)
	if errors.Is(err, errNoSession) {
		return
	}
	if err != nil {
		sendFatal(conn, protocolError, err.Error(), "")
		return
	}
	c := &session{
		cluster: cluster, conn: conn, client: pgproto3.NewBackend(conn, conn), types: pgtype.NewMap(), transaction: idle,
	}
	c.client.SetMaxBodyLen(maxMessage)
	c.greet(begin, s.Version)
	c.serveMessages(ctx)
}

// serveMessages handles messages until the client disconnects.
func (c *session) serveMessages(ctx context.Context) {
	for {
		if c.flush() != nil {
			return
		}
		_ = c.conn.SetReadDeadline(time.Now().Add(idleTimeout))
		message, err := c.client.Receive()
		if err != nil {
			// Only a malformed message gets a response. The other errors mean a timeout or a lost connection.
			var network net.Error
			if !errors.As(err, &network) && !errors.Is(err, io.ErrUnexpectedEOF) {
				sendFatal(c.conn, protocolError, err.Error(), "")
			}
			return
		}
		if _, terminates := message.(*pgproto3.Terminate); terminates {
			return
		}
		c.handle(ctx, message)
	}
}

func (c *session) flush() error {
	_ = c.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	return c.client.Flush()
}

// greet completes the startup phase.
func (c *session) greet(begin startup, version string) {
	if begin.newer || len(begin.unknown) > 0 {
		c.client.Send(&pgproto3.NegotiateProtocolVersion{
			NewestMinorProtocol: pgproto3.ProtocolVersion30,
			UnrecognizedOptions: begin.unknown,
		})
	}
	c.client.Send(&pgproto3.AuthenticationOk{})
	for _, p := range [][2]string{
		// Drivers expect a version of PostgreSQL, and psql warns of one that is newer than itself.
		{"server_version", "13.0 (ramd " + version + ")"},
		{"server_encoding", "UTF8"},
		{"DateStyle", "ISO, MDY"},
		{"IntervalStyle", "postgres"},
		{"TimeZone", "UTC"},
		{"integer_datetimes", "on"},
		{"standard_conforming_strings", "on"},
	} {
		c.client.Send(&pgproto3.ParameterStatus{Name: p[0], Value: p[1]})
	}
	encoding := begin.parameters["client_encoding"]
	if !encodingName.MatchString(encoding) {
		encoding = "UTF8"
	}
	c.setEncoding(encoding)
	c.client.Send(&pgproto3.BackendKeyData{SecretKey: make([]byte, 4)}) // cancel requests are ignored
	c.client.Send(&pgproto3.ReadyForQuery{TxStatus: idle})
}

func (c *session) setEncoding(name string) {
	switch strings.ToUpper(strings.NewReplacer("-", "", "_", "").Replace(name)) {
	case "UTF8", "UNICODE", "SQLASCII":
		c.ascii = false
	default:
		c.ascii = true
	}
	c.client.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: name})
}

var errSimpleProtocolOnly = &sqlError{
	notSupported, "ramd's console supports only the simple query protocol",
	"Use psql, disable the extended query protocol in the driver, or call the functions of the pgraft extension.",
}

// handle responds to one message. It rejects the extended query protocol in a way that leaves the session usable.
//
// See https://www.postgresql.org/docs/current/protocol-flow.html.
func (c *session) handle(ctx context.Context, message pgproto3.FrontendMessage) {
	if _, isSync := message.(*pgproto3.Sync); c.awaitsSync && !isSync {
		return
	}
	switch message := message.(type) {
	case *pgproto3.Query:
		if err := c.query(ctx, message.String); err != nil {
			c.fail(err)
		}
		c.client.Send(&pgproto3.ReadyForQuery{TxStatus: c.transaction})
	case *pgproto3.Sync:
		c.awaitsSync = false
		c.client.Send(&pgproto3.ReadyForQuery{TxStatus: c.transaction})
	default:
		c.fail(errSimpleProtocolOnly)
		c.awaitsSync = true
	}
}

// fail sends an error to the client.
func (c *session) fail(err error) {
	if c.transaction == inTransaction {
		c.transaction = failed
	}
	response := sqlErrorOf(err).response()
	response.Message, response.Hint = c.encode(response.Message), c.encode(response.Hint)
	c.client.Send(response)
}

// sqlErrorOf maps an error to a SQLSTATE. See https://www.postgresql.org/docs/current/errcodes-appendix.html.
func sqlErrorOf(err error) *sqlError {
	if known, ok := errors.AsType[*sqlError](err); ok {
		return known
	}
	code := "58000" // system_error
	switch {
	case errors.Is(err, api.ErrUnavailable):
		code = "57P03" // cannot_connect_now
	case errors.Is(err, context.DeadlineExceeded):
		code, err = "57014", errors.New("timed out waiting for the cluster: see ramctrl status")
	}
	return &sqlError{code: code, message: err.Error()}
}

// encode converts text to the client's encoding.
func (c *session) encode(text string) string {
	text = strings.ReplaceAll(strings.ToValidUTF8(text, "?"), "\x00", "?")
	if !c.ascii {
		return text
	}
	return strings.Map(func(r rune) rune {
		if r > 127 {
			return '?'
		}
		return r
	}, text)
}
