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
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// replayConn is a connection that replays a client's input and records the responses.
type replayConn struct {
	io.Reader
	responses bytes.Buffer
}

func (c *replayConn) Write(p []byte) (int, error)      { return c.responses.Write(p) }
func (c *replayConn) Close() error                     { return nil }
func (c *replayConn) LocalAddr() net.Addr              { return nil }
func (c *replayConn) RemoteAddr() net.Addr             { return nil }
func (c *replayConn) SetDeadline(time.Time) error      { return nil }
func (c *replayConn) SetReadDeadline(time.Time) error  { return nil }
func (c *replayConn) SetWriteDeadline(time.Time) error { return nil }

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
		conn := &replayConn{Reader: bytes.NewReader(sent)}
		(&Server{}).serve(context.Background(), conn, downCluster{})
		if most := 4000 + 2000*len(sent); conn.responses.Len() > most {
			t.Fatalf("%d bytes caused a response of %d", len(sent), conn.responses.Len())
		}
		checkResponses(t, conn.responses.Bytes())
	})
}

// checkResponses parses the responses as a client would.
func checkResponses(t *testing.T, responses []byte) {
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

// downCluster is a cluster whose requests fail. Only SHOW EVENTS and HELP return rows.
type downCluster struct{}

var errDown = errors.New("the cluster is down")

func (downCluster) Status(context.Context) (s status.Status, err error) { return s, errDown }

func (downCluster) Spec(context.Context) (s api.SpecResponse, err error) { return s, errDown }

func (downCluster) Nodes(context.Context) ([]api.NodeInfo, error) { return nil, errDown }

func (downCluster) Backups(context.Context, string) ([]api.BackupInfo, error) { return nil, errDown }

func (downCluster) Info(context.Context) (i api.Info, err error) { return i, errDown }

func (downCluster) Plan(context.Context, api.PlanRequest) (p api.PlanResponse, err error) {
	return p, errDown
}

func (downCluster) Apply(context.Context, api.ApplyRequest) (a api.ApplyResponse, err error) {
	return a, errDown
}
func (downCluster) Metrics(context.Context) (string, error) { return "", errDown }

func (downCluster) LatestEvents(context.Context, int) (a api.EventsResponse, err error) {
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
