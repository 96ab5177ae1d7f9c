package pgbouncer

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/reconcile/pooling"
	"github.com/ramhq/ram/spec"
)

// Settings are what the process needs to know.
type Settings struct {
	// Program is the path of pgbouncer.
	Program string `json:"program"`
	// Hook has the commands for poolers that ramd does not run. There is no PgBouncer then, and Config says only how to ask servers.
	Hook *spec.PoolerHook `json:"hook,omitempty"`
	// Node is the name of this node, which a hook is told.
	Node   string         `json:"node,omitempty"`
	Config pooling.Config `json:"config"`
	// Servers are all PostgreSQL servers of the cluster.
	Servers []pooling.Server `json:"servers"`
	// Primary is the node of the primary. It is empty while there is none.
	Primary string `json:"primary,omitempty"`
	// Readers says where clients read, if Config has Reads.
	Readers pooling.Readers `json:"readers,omitzero"`
	// Password is that of pooling.LoginRole.
	Password string `json:"password"`
}

func (s Settings) server(node string) (pooling.Server, bool) {
	for _, server := range s.Servers {
		if server.Node == node {
			return server, true
		}
	}
	return pooling.Server{}, false
}

// SocketPath returns the control socket of the supervisor that uses dir.
func SocketPath(dir string) string { return filepath.Join(dir, "pooler.sock") }

// Status is the state of PgBouncer.
type Status struct {
	// Version is that of PgBouncer; empty while it does not run.
	Version string `json:"version,omitempty"`
	// PID is the process ID of PgBouncer; zero while it does not run.
	PID int `json:"pid,omitempty"`
	// Hook is set if the process runs commands of the operator's, and no PgBouncer.
	Hook bool `json:"hook,omitempty"`
	// Problem says why PgBouncer does not run, or why these commands fail; empty if all is well.
	Problem string `json:"problem,omitempty"`
	// Server is the node to which clients are connected.
	Server string `json:"server,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
	Load
}

// Load is how much PgBouncer has to do.
type Load struct {
	// Clients is the number of connected clients, and Waiting how many of them wait for a connection to PostgreSQL. LongestWait is how
	// long the first of these has waited.
	Clients     int           `json:"clients,omitempty"`
	Waiting     int           `json:"waiting,omitempty"`
	LongestWait time.Duration `json:"longest_wait_ns,omitempty"`
	// Connections is the number of connections to PostgreSQL.
	Connections int `json:"connections,omitempty"`
	// loggingIn is how many of them PgBouncer has yet to log in to.
	loggingIn int
}

// request is one line that ramd writes to the socket. The process answers with one line, and closes the connection. An
// operation that it does not know is an error, and unknown fields are ignored: ramd may be newer than the process.
type request struct {
	Op       string    `json:"op"`
	Settings *Settings `json:"settings,omitempty"`
	// HoldNS is how long running transactions may take to end, for opHold.
	HoldNS time.Duration `json:"hold_ns,omitempty"`
}

const (
	opStatus   = "status"
	opSettings = "settings"
	opHold     = "hold"
	opResume   = "resume"
	opStop     = "stop"
)

// Response is the supervisor's reply to a request.
type Response struct {
	Status Status `json:"status"`
	// Idle is the answer to opHold: whether no transaction runs any more.
	Idle bool `json:"idle,omitempty"`
	// Open are transactions that still run, if Idle is false. There may be more.
	Open  []pooling.OpenTransaction `json:"open,omitempty"`
	Error string                    `json:"error,omitempty"`
}

// MaxResponse is how many bytes an answer may have. PostgreSQL's user could put a process of its own in the place of this one.
const MaxResponse = 64 << 10

// call sends a request to the process that uses a directory.
func call(ctx context.Context, dir string, r request) (a Response, err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", SocketPath(dir))
	if err != nil {
		return a, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return a, err
	}
	if err := json.NewDecoder(io.LimitReader(conn, MaxResponse)).Decode(&a); err != nil {
		return a, err
	}
	if a.Error != "" {
		return a, errors.New(a.Error)
	}
	return a, nil
}

// Client controls the supervisor that uses Dir. Each call makes a new connection, so calls may be concurrent. They
// return the error of the connection if no supervisor runs.
type Client struct{ Dir string }

// Status returns the state of PgBouncer.
func (c Client) Status(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opStatus})
}

// Apply replaces the settings, and returns the state of PgBouncer.
func (c Client) Apply(ctx context.Context, s Settings) (Response, error) {
	return call(ctx, c.Dir, request{Op: opSettings, Settings: &s})
}

// Hold makes clients wait, and gives running transactions up to limit to finish. Response.Idle reports whether they have.
func (c Client) Hold(ctx context.Context, limit time.Duration) (Response, error) {
	return call(ctx, c.Dir, request{Op: opHold, HoldNS: limit})
}

// Resume ends a hold.
func (c Client) Resume(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opResume})
}

// Stop stops PgBouncer and the supervisor.
func (c Client) Stop(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opStop})
}
