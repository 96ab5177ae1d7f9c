package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// patroniPath is a read-only endpoint of Patroni's REST API. It needs no token.
type patroniPath struct {
	path     string
	servedBy api.ServedBy
	document func(context.Context, *Server) (any, error)
	// response is a value of the document's type.
	response any
	// summary describes the response, for the reference.
	summary string
}

// patroniPaths lists the endpoints other than health checks.
var patroniPaths = []patroniPath{
	{"/patroni", api.ThisNode, describeNode, patroni.Node{}, "The node that receives the request, as health checks return it."},
	{"/cluster", api.Leader, describeCluster, patroni.Cluster{}, "The data nodes whose ramd is reachable."},
	{"/history", api.ThisNode, describeHistory, []patroni.Switch{}, "The latest changes of the primary."},
	{"/config", api.ThisNode, describeConfig, patroni.Config{}, "The revision of the current spec, and its public settings."},
}

// IsPatroniPath reports whether path is a Patroni endpoint other than a health check.
func IsPatroniPath(path string) bool {
	return slices.ContainsFunc(patroniPaths, func(p patroniPath) bool { return p.path == path })
}

func (s *Server) addPatroniPaths(mux *http.ServeMux) {
	for _, p := range patroniPaths {
		var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			document, err := p.document(r.Context(), s)
			if err != nil {
				api.WriteError(w, err)
				return
			}
			writePlain(w, http.StatusOK, document)
		})
		if p.servedBy == api.Leader {
			handler = api.ForwardToLeader(s.Forward, handler)
		}
		mux.Handle("GET "+p.path, handler)
	}
}

// writePlain writes a response without an envelope.
func writePlain(w http.ResponseWriter, status int, document any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(document)
}

func describeNode(_ context.Context, s *Server) (any, error) {
	return s.Local().document(), nil
}

func describeCluster(ctx context.Context, s *Server) (any, error) {
	infos, err := s.Backend.Status.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	nodes, reports := make([]status.NodeStatus, len(infos)), map[string]state.Report{}
	for i, n := range infos {
		nodes[i], reports[n.Name] = n.NodeStatus, n.Report
	}
	return s.Local().Facts.DescribeCluster(nodes, reports), nil
}

func describeHistory(_ context.Context, s *Server) (any, error) {
	return s.Local().Facts.History(), nil
}

func describeConfig(_ context.Context, s *Server) (any, error) {
	config, exists := s.Local().Facts.Config()
	if !exists {
		return nil, api.Errorf(http.StatusServiceUnavailable, "the cluster has no spec yet: run ramctrl apply")
	}
	return config, nil
}
