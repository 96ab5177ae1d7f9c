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

const (
	// maxMessage limits the size of a client message, in bytes.
	maxMessage = 8 << 10
	// maxPrepared limits the prepared statements of a session, and its portals.
	maxPrepared = 64
)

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
	// skip is set after an error in the extended protocol, until the next Sync.
	skip       bool
	statements map[string]statement
	portals    map[string]*portal
}

// portal is a statement that is ready to be executed.
type portal struct {
	statement
	formats []int16 // one format code per column
	// rows holds the unsent rows, once the statement has run.
	rows [][]any
	ran  bool
}

// serve serves a client until it disconnects, violates the protocol, or conn is closed.
func (s *Server) serve(ctx context.Context, conn net.Conn, cluster Cluster) {
	s.logIn(ctx, conn, nil, func(context.Context, *pgproto3.Backend, net.Conn) (Cluster, error) { return cluster, nil })
}

// logIn starts and serves a session. The function cluster authenticates the client; if it fails, its error is sent to
// the client.
func (s *Server) logIn(ctx context.Context, conn net.Conn, encrypt encrypt,
	cluster func(context.Context, *pgproto3.Backend, net.Conn) (Cluster, error),
) {
	_ = conn.SetDeadline(time.Now().Add(startupTimeout))
	begin, conn, err := readStartup(conn, encrypt)
	if errors.Is(err, errNoSession) {
		return
	}
	if err != nil {
		sendFatal(conn, protocolError, err.Error(), "")
		return
	}
	c := &session{
		conn: conn, client: pgproto3.NewBackend(conn, conn), types: pgtype.NewMap(),
		transaction: idle, statements: map[string]statement{}, portals: map[string]*portal{},
	}
	c.client.SetMaxBodyLen(maxMessage)
	if c.cluster, err = cluster(ctx, c.client, conn); err != nil {
		if rejection := sqlErrorOf(err); !errors.Is(err, errNoSession) {
			sendFatal(conn, rejection.code, rejection.message, rejection.hint)
		}
		return
	}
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

// greet completes the startup of a client that has logged in.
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

func (c *session) handle(ctx context.Context, message pgproto3.FrontendMessage) {
	switch message := message.(type) {
	case *pgproto3.Sync:
		c.skip = false
		if c.transaction == idle {
			clear(c.portals)
		}
		c.client.Send(&pgproto3.ReadyForQuery{TxStatus: c.transaction})
		return
	case *pgproto3.Query:
		if !c.skip {
			if err := c.query(ctx, message.String); err != nil {
				c.fail(err)
			}
			c.client.Send(&pgproto3.ReadyForQuery{TxStatus: c.transaction})
		}
		return
	}
	if c.skip {
		return
	}
	if err := c.extended(ctx, message); err != nil {
		c.fail(err)
		c.skip = true
	}
}

// query runs the statements of the simple protocol.
func (c *session) query(ctx context.Context, text string) error {
	statements, err := parse(text)
	if err != nil {
		return err
	}
	if len(statements) == 0 {
		c.client.Send(&pgproto3.EmptyQueryResponse{})
	}
	for _, s := range statements {
		p := &portal{statement: s, formats: make([]int16, len(s.columnsOf()))}
		c.describe(p.statement, p.formats, false)
		if err := c.execute(ctx, p, 0); err != nil {
			return err
		}
	}
	return nil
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
	case errors.Is(err, api.ErrUnauthorized):
		code = "28P01" // invalid_password
	case errors.Is(err, api.ErrForbidden):
		code = "42501" // insufficient_privilege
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
