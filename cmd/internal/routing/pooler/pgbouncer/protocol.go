package pgbouncer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

// Settings is the configuration of the supervisor.
type Settings struct {
	// Binary is the path of pgbouncer.
	Binary string `json:"binary"`
	// Hook holds the commands for external poolers. If it is set, no PgBouncer runs, and Config is used only for
	// polling the servers.
	Hook *spec.PoolerHook `json:"hook,omitempty"`
	// Node is the name of this node, which is passed to the hook.
	Node   string         `json:"node,omitempty"`
	Config pooling.Config `json:"config"`
	// Servers are all PostgreSQL servers of the cluster.
	Servers []pooling.Server `json:"servers"`
	// Primary is the node of the primary. It is empty while there is none.
	Primary string `json:"primary,omitempty"`
	// ExtendHold extends the current hold, if any, to at least this long from now; zero changes nothing. ramd sends it
	// repeatedly during a major upgrade, which takes longer than the timeout of a hold.
	ExtendHold time.Duration `json:"extend_hold_ns,omitempty"`
	// Readers selects the server for clients if Config.Reads is set.
	Readers pooling.Readers `json:"readers,omitzero"`
	// Password is the password of state.PoolerRole.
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
	// Version is PgBouncer's version; empty while it is not running.
	Version string `json:"version,omitempty"`
	// PID is the process ID of PgBouncer; zero while it does not run.
	PID int `json:"pid,omitempty"`
	// Hook is set if the supervisor runs the operator's commands instead of PgBouncer.
	Hook bool `json:"hook,omitempty"`
	// Problem is the reason why PgBouncer is not running or the commands fail; empty if there is no problem.
	Problem string `json:"problem,omitempty"`
	// Server is the node to which clients are connected.
	Server string `json:"server,omitempty"`
	// OtherServers is ignored. A supervisor of ram 0.2 sends it until it has moved its readers to one standby.
	OtherServers []string `json:"other_servers,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
	// Ignored describes a field of the request or the response that its receiver does not support; empty if there is
	// none.
	Ignored string `json:"ignored,omitempty"`
	Load
}

// Load holds PgBouncer's client and connection counts.
type Load struct {
	// Clients is the number of connected clients. Waiting is the number of clients that wait for a server connection,
	// and LongestWait is how long the first of them has waited, not counting those whose logins PostgreSQL rejects.
	Clients     int           `json:"clients,omitempty"`
	Waiting     int           `json:"waiting,omitempty"`
	LongestWait time.Duration `json:"longest_wait_ns,omitempty"`
	// Rejection is PostgreSQL's message if clients wait because it rejects their database or user; otherwise empty.
	Rejection string `json:"rejection,omitempty"`
	// Connections is the number of connections to PostgreSQL.
	Connections int `json:"connections,omitempty"`
}

// request is one line that ramd writes to the socket. The supervisor responds with one line and closes the connection.
// ramd may be newer than the supervisor: an unknown operation is an error. An unknown field must not keep the
// supervisor from following a new primary, so it is ignored and reported in Status.Ignored.
type request struct {
	Op       string    `json:"op"`
	Settings *Settings `json:"settings,omitempty"`
	// HoldNS is the argument of opHold and opDrain: the time that running transactions have to finish.
	HoldNS time.Duration `json:"hold_ns,omitempty"`
	// Refresh is the argument of opRefresh.
	Refresh *Refresh `json:"refresh,omitempty"`
}

const (
	opStatus   = "status"
	opSettings = "settings"
	opHold     = "hold"
	opResume   = "resume"
	opClients  = "clients"
	opRefresh  = "refresh"
	opDrain    = "drain"
	opStop     = "stop"
)

// Response is the supervisor's reply to a request.
type Response struct {
	Status Status `json:"status"`
	// Idle is the result of opHold: whether all transactions have finished.
	Idle bool `json:"idle,omitempty"`
	// Open lists transactions that are still running if Idle is false. The list may be truncated.
	Open []pooling.OpenTransaction `json:"open,omitempty"`
	// Clients is the result of opClients.
	Clients ClientSample `json:"clients,omitzero"`
	// Pools is the result of opRefresh.
	Pools Pools  `json:"pools,omitzero"`
	Error string `json:"error,omitempty"`
}

// MaxResponse limits the size of a response in bytes. The peer is not trusted, because PostgreSQL's user could replace
// the supervisor with another process. The largest response is a ClientSample.
const MaxResponse = 512 << 10

// call sends a request to the process that uses a directory.
func call(ctx context.Context, dir string, r request) (resp Response, err error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", SocketPath(dir))
	if err != nil {
		return resp, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	if err := json.NewEncoder(conn).Encode(r); err != nil {
		return resp, err
	}
	var text json.RawMessage
	if err := json.NewDecoder(io.LimitReader(conn, MaxResponse)).Decode(&text); err != nil {
		return resp, err
	}
	ignored, err := strictjson.DecodeMessage(text, &resp)
	if err != nil {
		return resp, err
	}
	resp.Status.Ignored = cmp.Or(resp.Status.Ignored, ignored)
	if resp.Error != "" {
		return resp, errors.New(resp.Error)
	}
	return resp, nil
}

// Client controls the supervisor that uses Dir. Each call opens a new connection, so a Client is safe for concurrent
// use. Its methods return an error if no supervisor is running or the supervisor reports a failure.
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

// Resume ends the hold that Hold has begun.
func (c Client) Resume(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opResume})
}

// Clients returns the state of PgBouncer, and Response.Clients.
func (c Client) Clients(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opClients})
}

// ErrNoRefresh is returned by Client.Refresh if the supervisor is from a version that lacks that operation.
var ErrNoRefresh = errors.New("its supervisor is from an earlier version of ram")

// Refresh refreshes the pools that are outdated, and describes the result.
func (c Client) Refresh(ctx context.Context, r Refresh) (Pools, error) {
	resp, err := call(ctx, c.Dir, request{Op: opRefresh, Refresh: &r})
	if err != nil && resp.Status.Ignored != "" {
		return Pools{}, ErrNoRefresh
	}
	return resp.Pools, err
}

// Drain prepares a stop, and gives running transactions up to limit to finish. It returns an error if they have not.
func (c Client) Drain(ctx context.Context, limit time.Duration) (Response, error) {
	return call(ctx, c.Dir, request{Op: opDrain, HoldNS: limit})
}

// Stop stops PgBouncer and the supervisor.
func (c Client) Stop(ctx context.Context) (Response, error) {
	return call(ctx, c.Dir, request{Op: opStop})
}
