package api

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// patroniPath is a path of Patroni's REST API that returns what a program of Patroni's users reads. It needs no token.
type patroniPath struct {
	path       string
	answeredBy answeredBy
	document   func(context.Context, Backend) (any, error)
	// answer has the type of the document.
	answer any
	// what says in words what it returns.
	what string
}

// patroniPaths are those that are not health checks.
var patroniPaths = []patroniPath{
	{"/patroni", thisNode, describeNode, patroni.Node{}, "The node that receives the request, as health checks return it."},
	{"/cluster", leader, describeCluster, patroni.Cluster{}, "The nodes that have data and whose ramd answers."},
	{"/history", thisNode, describeHistory, []patroni.Switch{}, "The latest changes of the primary."},
	{"/config", thisNode, describeConfig, patroni.Config{}, "The number of the spec in force, and what anybody may know of it."},
}

// IsPatroniPath reports whether a path is one of Patroni's that are not health checks.
func IsPatroniPath(path string) bool {
	for _, p := range patroniPaths {
		if p.path == path {
			return true
		}
	}
	return false
}

func (s *Server) addPatroniPaths(mux *http.ServeMux) {
	for _, p := range patroniPaths {
		var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			document, err := p.document(r.Context(), s.Backend)
			if err != nil {
				WriteError(w, err)
				return
			}
			writePlain(w, http.StatusOK, document)
		})
		if p.answeredBy == leader {
			handler = ForwardToLeader(s.Forward, handler)
		}
		mux.Handle("GET "+p.path, handler)
	}
}

// writePlain writes an answer without an envelope.
func writePlain(w http.ResponseWriter, status int, document any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(document)
}

func describeNode(ctx context.Context, b Backend) (any, error) {
	return b.Health(ctx).document(), nil
}

func describeCluster(ctx context.Context, b Backend) (any, error) {
	infos, err := b.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	nodes, reports := make([]status.NodeStatus, len(infos)), map[string]state.Report{}
	for i, n := range infos {
		nodes[i], reports[n.Name] = n.NodeStatus, n.Report
	}
	return b.Health(ctx).Facts.DescribeCluster(nodes, reports), nil
}

func describeHistory(ctx context.Context, b Backend) (any, error) {
	return b.Health(ctx).Facts.History(), nil
}

func describeConfig(ctx context.Context, b Backend) (any, error) {
	config, exists := b.Health(ctx).Facts.Config()
	if !exists {
		return nil, Errorf(http.StatusServiceUnavailable, "the cluster has no spec yet: run ramctrl apply")
	}
	return config, nil
}
