// Package ctltest runs ramctrl in tests against an in-memory fake cluster.
package ctltest

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// Token is the admin token of every Cluster.
const Token = "3f786850e387550fdab836ed7e6dc881"

// Cluster is a fake cluster with scripted responses. It implements [http.RoundTripper], so tests need no network and
// can run in virtual time.
type Cluster struct {
	t        *testing.T
	commands func(*cli.App) []*cobra.Command
	// OtherToken is accepted as well as Token, unless it is empty.
	OtherToken string

	mu       sync.Mutex
	handlers map[string]Handler
	calls    []string          // "POST /apply", in order
	bodies   map[string][]byte // latest request body of each call
}

// Handler produces the response to a call, which is a method and a path such as "GET /status". before is the number of
// earlier requests for the same call.
type Handler func(before int, r *http.Request) (data any, err error)

// HTTPError is an HTTP error response.
type HTTPError struct {
	Status  int
	Message string
}

func (r HTTPError) Error() string { return r.Message }

// ErrDown is the error of a request to a ramd that is not running.
var ErrDown = &net.OpError{Op: "dial", Net: "tcp", Err: &net.AddrError{Err: syscall.ECONNREFUSED.Error()}}

// NewCluster returns a Cluster with no scripted responses, for testing the given commands.
func NewCluster(t *testing.T, commands func(*cli.App) []*cobra.Command) *Cluster {
	return &Cluster{t: t, commands: commands, handlers: map[string]Handler{}, bodies: map[string][]byte{}}
}

// On sets the handler for a call such as "GET /status".
func (f *Cluster) On(call string, resp Handler) { f.handlers[call] = resp }

// Always sets a fixed response for a call.
func (f *Cluster) Always(call string, data any) {
	f.On(call, func(int, *http.Request) (any, error) { return data, nil })
}

// RoundTrip implements [http.RoundTripper].
func (f *Cluster) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	call := r.Method + " " + strings.TrimPrefix(r.URL.Path, api.Prefix)
	before := f.count(call)
	f.calls = append(f.calls, call)
	if r.Body != nil {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			f.t.Errorf("read request: %v", err)
		}
		f.bodies[call] = body
	}
	if got := api.SecretIn(r); got == "" || got != Token && got != f.OtherToken {
		return respond(nil, HTTPError{http.StatusUnauthorized, "the token is wrong"})
	}
	resp, known := f.handlers[call]
	if !known {
		return respond(nil, HTTPError{http.StatusNotFound, "there is no " + call})
	}
	return respond(resp(before, r))
}

func respond(data any, err error) (*http.Response, error) {
	envelope := api.Envelope{Success: err == nil, Timestamp: time.Now()}
	status := http.StatusOK
	var rejected HTTPError
	var coded *api.Error
	switch {
	case errors.As(err, &coded):
		status, envelope.Code, envelope.Message = coded.Status, coded.Code, coded.Message
	case errors.As(err, &rejected):
		status, envelope.Message = rejected.Status, rejected.Message
	case err != nil:
		return nil, err
	default:
		text, err := json.Marshal(data)
		if err != nil {
			return nil, err
		}
		envelope.Data = text
	}
	text, err := json.Marshal(envelope)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(text))}, nil
}

func (f *Cluster) count(call string) int {
	n := 0
	for _, c := range f.calls {
		if c == call {
			n++
		}
	}
	return n
}

// Calls returns all requests in their order, such as "GET /status".
func (f *Cluster) Calls() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.calls)
}

// Made returns the number of requests for a call.
func (f *Cluster) Made(call string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.count(call)
}

// Sent decodes the body of the latest request for a call.
func (f *Cluster) Sent(call string, into any) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := json.Unmarshal(f.bodies[call], into); err != nil {
		f.t.Fatalf("body of %s: %v", call, err)
	}
}
