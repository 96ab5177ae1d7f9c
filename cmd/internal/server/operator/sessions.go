package operator

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/contention"
	"github.com/ramhq/ram/reconcile/state"
)

// SessionService lists and ends the sessions of the PostgreSQL servers. It does not require a leader.
type SessionService struct {
	store statestore.Store

	callReadSessions  peer.Func[bool, pg.Activity]
	callRecentWork    peer.Func[time.Time, []contention.Work]
	callSignalSession peer.Func[pg.BackendSignal, string]
}

// Sessions implements api.SessionService.
func (s *SessionService) Sessions(ctx context.Context, node string) (api.SessionsResponse, error) {
	rec := s.store.Record()
	nodes, err := selectServers(rec, node)
	if err != nil {
		return api.SessionsResponse{}, err
	}
	withStatements := api.HolderIn(ctx).Role.Includes(api.Admin)
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	redactor := rec.SensitiveValues().Redactor()
	resp := api.SessionsResponse{Nodes: map[string]pg.Activity{}, Missing: map[string]string{}}
	for _, result := range s.callReadSessions.OnEach(ctx, nodes, withStatements) {
		if result.Err != nil {
			resp.Missing[result.Node] = redactor.Redact(describeCallError(result.Err))
			continue
		}
		for i, b := range result.Value.Backends {
			result.Value.Backends[i].Statement = redactor.Redact(b.Statement)
		}
		resp.Nodes[result.Node] = result.Value
	}
	return resp, nil
}

// recentWorkFormat is the first format of the cluster state in which the members handle Calls.RecentWork.
const recentWorkFormat = 8

// RecentWork implements api.SessionService.
func (s *SessionService) RecentWork(ctx context.Context, node string, since time.Time) (api.WorkResponse, error) {
	rec := s.store.Record()
	if rec.Format < recentWorkFormat {
		return api.WorkResponse{}, api.Errorf(http.StatusConflict,
			"past sessions need cluster version %d: upgrade ramd on all hosts", recentWorkFormat)
	}
	nodes, err := selectServers(rec, node)
	if err != nil {
		return api.WorkResponse{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	resp := api.WorkResponse{Nodes: map[string][]contention.Work{}, Missing: map[string]string{}}
	for _, result := range s.callRecentWork.OnEach(ctx, nodes, since) {
		if result.Err != nil {
			resp.Missing[result.Node] = describeCallError(result.Err)
			continue
		}
		resp.Nodes[result.Node] = append([]contention.Work{}, result.Value...) // never null in JSON
	}
	return resp, nil
}

// selectServers is like selectMembers, but omits the witnesses if node is empty.
func selectServers(rec *state.Record, node string) ([]string, error) {
	nodes, err := selectMembers(rec, node)
	if node == "" && rec.Spec != nil {
		nodes = slices.DeleteFunc(nodes, func(name string) bool {
			n, known := rec.Spec.Node(name)
			return known && !n.HasData()
		})
	}
	return nodes, err
}

// SignalSession implements api.SessionService.
func (s *SessionService) SignalSession(ctx context.Context, node string, signal pg.BackendSignal) error {
	if _, known := s.store.Record().Members[node]; !known {
		return errNoNode(node)
	}
	ctx, cancel := context.WithTimeout(ctx, ramdTimeout)
	defer cancel()
	rejection, err := s.callSignalSession(ctx, node, signal)
	if err != nil {
		return api.Errorf(http.StatusServiceUnavailable, "node %s: %s: check the result with ramctrl sessions",
			node, describeCallError(err))
	}
	if rejection != "" {
		return api.Errorf(http.StatusConflict, "session %d on node %s was not signaled, because %s", signal.PID, node, rejection)
	}
	return nil
}
