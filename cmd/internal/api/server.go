package api

import (
	"net/http"
	"slices"
	"strings"
)

// Server answers operators and load balancers.
type Server struct {
	Backend Backend
	Access  Access
	Forward Forwarder
	Audit   Auditor
	// InClearText reports whether a request has come from another host without TLS. Such a request is refused. Without
	// this function none is.
	InClearText func(*http.Request) bool
	// Nodes returns the host:port of the cluster's ramds, whose pages may ask this one. Without it, as before ramd is a member,
	// there is no page.
	Nodes func() []string
	// Metrics answers Prometheus. It needs no token.
	Metrics http.HandlerFunc
	// AskedForPrimary is told of each health check that asks whether this node is the primary. It may be nil.
	AskedForPrimary func(*http.Request)
}

// metricsPath is where metrics are on the API port, for programs that know only that one.
const metricsPath = Root + "metrics"

// Handler returns the handler of all routes and health checks.
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	for _, r := range routes {
		handler := s.handler(r)
		if r.Path == eventsPath {
			handler = s.orStream(r, handler)
		}
		mux.Handle(r.Method+" "+Prefix+r.Path, handler)
	}
	for _, a := range aliases {
		mux.HandleFunc(a.method+" "+a.path, func(w http.ResponseWriter, r *http.Request) {
			// The leader, to which the request may go, can be a ramd that does not know the alias yet.
			r = r.Clone(r.Context())
			r.Method, r.URL.Path, r.URL.RawPath = a.routeMethod, a.routePath, ""
			mux.ServeHTTP(w, r)
		})
	}
	mux.HandleFunc("GET "+openAPIPath, answerOpenAPI)
	mux.HandleFunc("GET "+metricsPath, func(w http.ResponseWriter, r *http.Request) { s.Metrics(w, r) })
	s.addHealthChecks(mux)
	s.addPatroniPaths(mux)
	s.addPage(mux)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		allowed := allowedMethods(mux, r)
		if len(allowed) == 0 {
			WriteError(w, Errorf(http.StatusNotFound, noSuchPath+"%s", r.URL.Path))
			return
		}
		list := strings.Join(allowed, ", ")
		w.Header().Set("Allow", list)
		WriteError(w, Errorf(http.StatusMethodNotAllowed, "%s does not support %s: use %s", r.URL.Path, r.Method, list))
	})
	return s.shareWithNodes(mux)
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

// handler checks the token, has the right node answer, and writes the answer.
func (s *Server) handler(r route) http.Handler {
	h := s.answer(r)
	switch r.AnsweredBy {
	case leader:
		h = ForwardToLeader(s.Forward, h)
	case preferLeader:
		h = s.preferLeader(h)
	case thisNode:
	}
	return s.authorised(r, h)
}

// answer carries out a request and writes the envelope.
func (s *Server) answer(route route) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var data any
		var err error
		if route.Role != nobody { // monitors add parameters of their own to health checks
			err = route.checkQuery(r)
		}
		led := route.AnsweredBy == leader && route.Path != eventsPath || route.AnsweredBy == preferLeader && s.Forward.StillLeads()
		if err == nil {
			data, err = route.run(s.Backend, r)
		}
		if led && !s.Forward.StillLeads() {
			if r.Method == http.MethodGet && s.Forward.Forward(w, r) {
				return
			}
			err = route.endedWithoutLead(err)
		}
		s.audit(route, r, HolderIn(r.Context()).Token, err)
		if err != nil {
			WriteError(w, err)
			return
		}
		WriteData(w, data)
	})
}

// endedWithoutLead returns the result of a request during which this node has stopped to lead; err is nil if it was carried
// out. A former leader knows nothing of the nodes, so that what it has read or refused may be wrong. Only the events are on
// every node.
func (r route) endedWithoutLead(err error) error {
	status := HTTPStatus(err)
	isReading := r.AnsweredBy == leader && r.Role == Viewer
	if isReading && err == nil || status >= 400 && status < 500 {
		return errLeaderLeft
	}
	return err
}

var errLeaderLeft = Errorf(http.StatusMisdirectedRequest, "the Raft leader has changed during this request, and nothing was done: send it again")

// ForwardToLeader forwards requests to the leader, and passes them to next if this node is the leader or
// becomes it in the meantime. Without a leader it answers with status 503. A request that another node has forwarded to
// a former leader gets 421, after which clients send it again.
func ForwardToLeader(f Forwarder, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case f.Leads():
			next.ServeHTTP(w, r)
		case f.Forward(w, r):
		case f.Leads():
			next.ServeHTTP(w, r)
		case r.Header.Get(ClientHeader) != "":
			WriteError(w, errLeaderLeft)
		default:
			WriteError(w, Errorf(http.StatusServiceUnavailable, "the cluster has no leader: a majority of the voters must be up; try again in a few seconds"))
		}
	})
}

// preferLeader forwards requests to the leader, and passes them to next if this node is the leader
// or if there is none.
func (s *Server) preferLeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.Forward.Leads() || !s.Forward.Forward(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}
