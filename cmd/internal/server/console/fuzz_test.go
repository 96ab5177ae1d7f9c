package console

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// clientOf is a connection whose client has already sent everything, and reads every response.
type clientOf struct {
	io.Reader
	answers bytes.Buffer
}

func (c *clientOf) Write(p []byte) (int, error)      { return c.answers.Write(p) }
func (c *clientOf) Close() error                     { return nil }
func (c *clientOf) LocalAddr() net.Addr              { return nil }
func (c *clientOf) RemoteAddr() net.Addr             { return nil }
func (c *clientOf) SetDeadline(time.Time) error      { return nil }
func (c *clientOf) SetReadDeadline(time.Time) error  { return nil }
func (c *clientOf) SetWriteDeadline(time.Time) error { return nil }

// FuzzSession sends arbitrary bytes to a session. ramd must survive, and its responses must be valid protocol messages
// that are not much longer than the input.
func FuzzSession(f *testing.F) {
	begin, err := (&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "me"}}).Encode(nil)
	if err != nil {
		f.Fatal(err)
	}
	seed := func(messages ...pgproto3.FrontendMessage) {
		all := bytes.Clone(begin)
		for _, m := range messages {
			if all, err = m.Encode(all); err != nil {
				f.Fatal(err)
			}
		}
		f.Add(all)
	}
	seed(&pgproto3.Query{String: "SHOW HELP; SHOW NODES AS JSON; -- that is all"}, &pgproto3.Terminate{})
	seed(&pgproto3.Parse{Name: "s", Query: "HELP"}, &pgproto3.Describe{ObjectType: 'S', Name: "s"},
		&pgproto3.Bind{PreparedStatement: "s", DestinationPortal: "p", ResultFormatCodes: []int16{1}},
		&pgproto3.Describe{ObjectType: 'P', Name: "p"}, &pgproto3.Execute{Portal: "p", MaxRows: 2}, &pgproto3.Execute{Portal: "p"},
		&pgproto3.Close{ObjectType: 'S', Name: "s"}, &pgproto3.Flush{}, &pgproto3.Sync{})
	seed(&pgproto3.Query{String: "BEGIN; SET client_encoding TO 'LATIN1'"}, &pgproto3.CopyData{Data: []byte("x")}, &pgproto3.Sync{})
	f.Add([]byte{0, 0, 0, 8, 4, 210, 22, 47, 0, 0, 0, 9, 0, 3, 39, 15, 0}) // SSL, then version 3.9999 without parameters
	f.Fuzz(func(t *testing.T, sent []byte) {
		conn := &clientOf{Reader: bytes.NewReader(sent)}
		(&Server{}).serve(context.Background(), conn, nobody{})
		if most := 4000 + 2000*len(sent); conn.answers.Len() > most {
			t.Fatalf("%d bytes caused a response of %d", len(sent), conn.answers.Len())
		}
		checkAnswers(t, conn.answers.Bytes())
	})
}

// FuzzLogIn sends arbitrary bytes to the TCP port. No login may succeed without a token.
func FuzzLogIn(f *testing.F) {
	begin, err := (&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: map[string]string{"user": "me"}}).Encode(nil)
	if err != nil {
		f.Fatal(err)
	}
	for _, next := range []pgproto3.FrontendMessage{&pgproto3.PasswordMessage{Password: "guess"}, &pgproto3.Query{String: "SHOW NODES"}} {
		all, err := next.Encode(bytes.Clone(begin))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(all)
	}
	f.Add([]byte{0, 0, 0, 8, 4, 210, 22, 47, 22, 3, 1})
	n := Network{
		Encrypt: func(net.Conn) (net.Conn, error) { return nil, errNobody },
		Cluster: func(context.Context, net.Conn, string) (Cluster, error) { return nil, errNobody },
	}
	f.Fuzz(func(t *testing.T, sent []byte) {
		conn := &loopback{clientOf{Reader: bytes.NewReader(sent)}}
		(&Server{}).logIn(context.Background(), conn, n.Encrypt, n.authenticate)
		if responses := conn.answers.Bytes(); bytes.Contains(responses, []byte("server_version")) || len(responses) > 1000 {
			t.Fatalf("an unauthenticated client received %q", responses)
		}
	})
}

// loopback is a connection over the loopback interface.
type loopback struct{ clientOf }

func (*loopback) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// checkAnswers reads the responses as a client does.
func checkAnswers(t *testing.T, responses []byte) {
	responses = bytes.TrimLeft(responses, "N") // encryption was declined
	if len(responses) > 0 && responses[0] != 'R' && responses[0] != 'v' && responses[0] != 'E' {
		t.Fatalf("the response begins with %q", responses[:1])
	}
	client := pgproto3.NewFrontend(bytes.NewReader(responses), io.Discard)
	for {
		if _, err := client.Receive(); err != nil {
			if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
				t.Fatalf("the response is malformed: %v", err)
			}
			return
		}
	}
}

// nobody is a cluster that does not respond. Only events and HELP have rows.
type nobody struct{}

var errNobody = errors.New("nobody is there")

func (nobody) Status(context.Context) (s status.Status, err error) { return s, errNobody }

func (nobody) Spec(context.Context) (s api.SpecResponse, err error) { return s, errNobody }

func (nobody) Nodes(context.Context) ([]api.NodeInfo, error) { return nil, errNobody }

func (nobody) Backups(context.Context, string) ([]api.BackupInfo, error) { return nil, errNobody }

func (nobody) Info(context.Context) (i api.Info, err error) { return i, errNobody }

func (nobody) Plan(context.Context, api.PlanRequest) (p api.PlanResponse, err error) {
	return p, errNobody
}

func (nobody) Apply(context.Context, api.ApplyRequest) (a api.ApplyResponse, err error) {
	return a, errNobody
}
func (nobody) Metrics(context.Context) (string, error) { return "", errNobody }

func (nobody) LatestEvents(context.Context, int) (a api.EventsResponse, err error) {
	return api.EventsResponse{Events: make([]state.Event, 3)}, nil
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"SHOW EVENTS LIMIT 3 AS JSON; HELP", "SET SESSION x TO 'a''b'", "ADD NODE 4 'ho''st' 5432; remove node 4 as json", "ADD NODE 4 ' 5", "/* x */ SHOW \"NODES\" --", "'", "\xff;"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		statements, err := parse(text)
		if known := new(sqlError); err != nil && !errors.As(err, &known) {
			t.Fatalf("an error without a code: %v", err)
		}
		for _, s := range statements {
			if s.tag == "" || s.table != nil && s.limit > maxLimit {
				t.Fatalf("%q is parsed as %+v", text, s)
			}
		}
	})
}
