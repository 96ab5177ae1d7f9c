// Package httpapi serves ramd's API port: the routes of package api with authentication, forwarding and auditing, the
// health checks for load balancers, Patroni's paths, the live page and the OpenAPI document.
package httpapi

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/ramhq/ram/cmd/internal/api"
)

// Server serves operators and load balancers.
type Server struct {
	// Node is the name of this node, for error messages.
	Node    string
	Backend api.Backend
	Access  Access
	Forward api.Forwarder
	Audit   Auditor
	// Local returns the state of the local node. Health checks and Patroni's paths require it.
	Local func() LocalState
	// InClearText reports whether a request came from another host without TLS. Such requests are rejected. It may be
	// nil.
	InClearText func(*http.Request) bool
	// Nodes returns the host:port of every ramd. The live pages that those ramds serve may query this ramd. If Nodes is
	// nil, as before ramd is a member, the page is not served.
	Nodes func() []string
	// Metrics serves Prometheus scrapes, which need no token.
	Metrics http.HandlerFunc
	// Webhook authenticates the push event of a Git forge and starts a fetch. It is called on the leader, and may be nil.
	Webhook func(*http.Request) error
	// OnPrimaryCheck is called for each health check of the primary role. It may be nil.
	OnPrimaryCheck func(*http.Request)

	// logsReadIn maps the name of a token to the minute, since the epoch, in which it last read the logs.
	logsReadIn sync.Map
}

// metricsPath serves the metrics below the API root, for clients that expect them there.
const metricsPath = api.Root + "metrics"

// Handler returns the handler of all routes and health checks.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	for _, r := range api.Routes {
		handler := s.handler(r)
		if r.Path == api.EventsPath {
			handler = s.orStream(r, handler)
		}
		mux.Handle(r.Method+" "+api.Prefix+r.Path, handler)
	}
	for _, a := range aliases {
		mux.HandleFunc(a.method+" "+a.path, func(w http.ResponseWriter, r *http.Request) {
			// Rewrite the request, because it may be forwarded to a leader that is too old to support the alias.
			r = r.Clone(r.Context())
			r.Method = a.routeMethod
			r.URL.Path = a.routePath
			r.URL.RawPath = ""
			mux.ServeHTTP(w, r)
		})
	}
	mux.HandleFunc("GET "+openAPIPath, serveOpenAPI)
	mux.HandleFunc("GET "+metricsPath, func(w http.ResponseWriter, r *http.Request) { s.Metrics(w, r) })
	if s.Webhook != nil {
		mux.Handle("POST "+api.WebhookPath, api.ForwardToLeader(s.Forward, http.HandlerFunc(s.serveWebhook)))
	}
	s.addHealthChecks(mux)
	s.addPatroniPaths(mux)
	s.addPage(mux)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		allowed := allowedMethods(mux, r)
		if len(allowed) == 0 {
			api.WriteError(w, api.Errorf(http.StatusNotFound, "no such path: %s", r.URL.Path))
			return
		}
		list := strings.Join(allowed, ", ")
		w.Header().Set("Allow", list)
		api.WriteError(w, api.Errorf(http.StatusMethodNotAllowed, "%s does not support %s: use %s", r.URL.Path, r.Method, list))
	})
	return s.withCORS(mux)
}

// serveWebhook handles and audits the push event of a Git forge.
func (s *Server) serveWebhook(w http.ResponseWriter, r *http.Request) {
	route := api.Route{Role: api.Operator, Summary: "Start a fetch of the Git source."}
	if err := s.Webhook(r); err != nil {
		s.audit(route, r, unauthenticated, err)
		api.WriteError(w, err)
		return
	}
	s.audit(route, r, "webhook", nil)
	api.WriteData(w, struct{}{})
}

// allowedMethods returns the methods for which mux has a route to the path of r.
func allowedMethods(mux *http.ServeMux, r *http.Request) []string {
	methods := []string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPost, http.MethodDelete}
	return slices.DeleteFunc(methods, func(method string) bool {
		other := r.Clone(r.Context())
		other.Method = method
		_, pattern := mux.Handler(other)
		return pattern == "/"
	})
}

// handler authorizes a request and routes it to the node that must serve it.
func (s *Server) handler(r api.Route) http.Handler {
	h := s.execute(r)
	switch r.ServedBy {
	case api.Leader:
		h = api.ForwardToLeader(s.Forward, h)
	case api.PreferLeader:
		h = s.preferLeader(h)
	case api.ThisNode:
	}
	return s.authorized(r, h)
}

// execute executes a request and writes the envelope.
func (s *Server) execute(route api.Route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var data any
		var err error
		if route.Role != api.Public { // monitoring systems add their own parameters to health checks
			err = route.CheckQuery(r)
		}
		// A result that depends on the leader's observations is not trusted if the leadership ends during the request.
		var servedAsLeader bool
		switch route.ServedBy {
		case api.Leader:
			servedAsLeader = route.Path != api.EventsPath // every node has the events
		case api.PreferLeader:
			servedAsLeader = s.Forward.StillLeads()
		}
		if err == nil {
			data, err = route.Call(s.Backend, r)
		}
		if _, unknown := errors.AsType[api.UnknownFieldError](err); unknown {
			err = api.Errorf(http.StatusBadRequest,
				"%s: check its name, or upgrade the ramd of node %s, which does not support it", err, s.Node)
		}
		if servedAsLeader && !s.Forward.StillLeads() {
			// A GET request changes nothing, so the next leader can serve it again.
			if r.Method == http.MethodGet && s.Forward.Forward(w, r) {
				return
			}
			err = resultAfterLeadershipLoss(route, err)
		}
		s.audit(route, r, api.HolderIn(r.Context()).Token, err)
		if err != nil {
			api.WriteError(w, err)
			return
		}
		api.WriteData(w, data)
	})
}

// resultAfterLeadershipLoss returns the result of a request during which this node lost leadership; err is nil if the
// request succeeded. A previous leader has no observations, so its reads and rejections may be wrong, and are replaced
// by api.ErrLeaderChanged. Requests for events do not get here, because every node has the events.
func resultAfterLeadershipLoss(r api.Route, err error) error {
	status := api.HTTPStatus(err)
	wasRead := r.ServedBy == api.Leader && r.Role == api.Viewer && err == nil
	wasRejected := status >= 400 && status < 500
	if wasRead || wasRejected {
		return api.ErrLeaderChanged
	}
	return err
}

// preferLeader forwards requests to the leader. It passes them to next if this node is the leader or there is no
// leader.
func (s *Server) preferLeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case s.Forward.Leads():
		case s.Forward.Forward(w, r):
			return
		default:
			s.Forward.Leads() // if this node was elected meanwhile, wait for the nodes' reports
		}
		next.ServeHTTP(w, r)
	})
}

// alias is another method and path of a route.
type alias struct{ method, path, routeMethod, routePath string }

// aliases are the paths that clients of similar daemons use. All paths are absolute.
var aliases = []alias{
	{"GET", api.Prefix + "/cluster/status", "GET", api.Prefix + "/status"},
	{"GET", api.Prefix + "/node/info", "GET", api.Prefix + "/info"},
	{"DELETE", api.Prefix + "/cluster/remove-node", "POST", api.Prefix + "/cluster/remove-node"},
	{"GET", api.Prefix + "/backup/list", "GET", api.Prefix + "/backups"},
	{"POST", api.Prefix + "/backup/create", "POST", api.Prefix + "/backup"},
	{"GET", api.Root + "cluster/status", "GET", api.Prefix + "/status"},
	{"GET", api.Root + "node/health", "GET", api.Prefix + "/node/health"},
}
