package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

// SessionsResponse holds the processes of the PostgreSQL servers. It has their statements only for the role admin.
type SessionsResponse struct {
	Nodes map[string]pg.Activity `json:"nodes"`
	// Missing maps each data node whose sessions could not be read to the reason.
	Missing map[string]string `json:"missing,omitempty"`
}

// WorkResponse summarizes the past sessions of the PostgreSQL servers. Its statements have no literals.
type WorkResponse struct {
	// Nodes has the periods in which each node had active sessions, oldest first.
	Nodes map[string][]contention.Work `json:"nodes"`
	// Missing is as in SessionsResponse.
	Missing map[string]string `json:"missing,omitempty"`
}

// SignalRequest identifies the session and the statement that the operator has seen. The node and the PID are in the
// path, so that the audit log has them.
type SignalRequest struct {
	// Started and StateChanged are those of the session. Without StateChanged, the request applies to any statement.
	Started      time.Time `json:"started"`
	StateChanged time.Time `json:"state_changed,omitzero"`
	By           string    `json:"by,omitempty"`
}

// SignalPath returns the path, after Prefix, that cancels the statement of a session or terminates the session.
func SignalPath(node string, pid int, terminate bool) string {
	route := cancelStatementRoute
	if terminate {
		route = terminateSessionRoute
	}
	return route.route.request(url.PathEscape(node), strconv.Itoa(pid)).path
}

func sessions(s SessionService, r *http.Request) (SessionsResponse, error) {
	return s.Sessions(r.Context(), r.URL.Query().Get("node"))
}

func recentWork(s SessionService, r *http.Request) (WorkResponse, error) {
	since, err := queryTime(r.URL.Query(), "since")
	if err != nil {
		return WorkResponse{}, err
	}
	return s.RecentWork(r.Context(), r.URL.Query().Get("node"), since)
}

func signalSession(terminate bool) func(SessionService, *http.Request) (struct{}, error) {
	return func(s SessionService, r *http.Request) (none struct{}, err error) {
		var request SignalRequest
		if err := decodeBody(r, &request); err != nil {
			return none, err
		}
		pid, err := strconv.ParseUint(r.PathValue("pid"), 10, 31)
		if err != nil {
			return none, Errorf(http.StatusBadRequest, "%q is not a process ID", r.PathValue("pid"))
		}
		return none, s.SignalSession(r.Context(), r.PathValue("node"), pg.BackendSignal{
			PID: int(pid), Terminate: terminate, Started: request.Started, StateChanged: request.StateChanged,
		})
	}
}

// Sessions returns the sessions of one node, or of all data nodes if node is empty.
func (c *Client) Sessions(ctx context.Context, node string) (SessionsResponse, error) {
	return sessionsRoute.call(ctx, c, url.Values{"node": {node}})
}

// RecentWork summarizes the sessions since a time, of one node or of all data nodes if node is empty.
func (c *Client) RecentWork(ctx context.Context, node string, since time.Time) (WorkResponse, error) {
	return recentWorkRoute.call(ctx, c, url.Values{"node": {node}, "since": {since.UTC().Format(time.RFC3339)}})
}

// CancelStatement cancels the current statement of a session. It fails with status 409 if that is unsafe or useless.
func (c *Client) CancelStatement(ctx context.Context, node string, pid uint64, request SignalRequest) error {
	_, err := cancelStatementRoute.call(ctx, c, request, node, strconv.FormatUint(pid, 10))
	return err
}

// TerminateSession terminates a session. It fails with status 409 if that is unsafe, or the session has ended.
func (c *Client) TerminateSession(ctx context.Context, node string, pid uint64, request SignalRequest) error {
	_, err := terminateSessionRoute.call(ctx, c, request, node, strconv.FormatUint(pid, 10))
	return err
}
